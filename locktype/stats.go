package locktype

import "time"

// Stats are the counters and gauges of this replica. They cover the calls of its own process unless a field says
// otherwise. Fields not marked as gauges only increase. On an instance (Options.Discover), the counters that only a
// replica has start from zero with each replica that it hosts.
type Stats struct {
	Since    time.Time          // when counting started
	Grants   uint64             // acquires that were granted
	Refusals map[Refusal]uint64 // acquires that were rejected, by reason
	Lost     map[Loss]uint64    // holds that were lost, by reason

	// These histograms record durations in microseconds, except for Batches, which counts commands.
	Waits     Histogram // time from the call to the grant, for granted acquires
	Holds     Histogram // time from the grant until this replica saw the lock free again
	Batches   Histogram // commands in each batch (a log entry that carries this process's calls)
	Proposals Histogram // time from proposing a batch until this replica applied it
	Applies   Histogram // time to apply the entries that the Raft engine delivered together
	Syncs     Histogram // time from a write to this replica's log until it was durable; for a log that is synced in the background, the time of each sync

	LateRenewals  uint64 // how often a session went unrenewed for 0.35 TTL, half of the time for which a renewal lets it use its locks; see Options.OnJeopardy
	Expiries      uint64 // expired sessions of any process; with several groups, a session counts once per group
	LeaderChanges uint64 // times this replica noticed a new leader, in any group

	MemberChanges map[Step]uint64 // number of membership changes by Step: a replica was added, removed or promoted; see Status.MemberChanges

	// Foundings counts the clusters that this instance (Options.Discover) has founded, alone or with others, also before
	// Since. Joining a cluster does not count, nor does a founding that fails before the end of its grace period.
	Foundings uint64
	// Founded is the end of the grace period of the instance's cluster, or zero until then. All its instances have the same.
	Founded time.Time

	// Regrants counts the Grants that needed no log entry, because this process had kept the lock cached after its last
	// release. The option Linger enables this caching.
	Regrants uint64

	// Locks of the fast tier (the unreplicated "fast/" names) count only toward Grants, Refusals, Lost, Busiest and the
	// next three fields.
	FastGrants uint64 // Grants of fast-tier names
	FastLost   uint64 // lost holds of fast-tier names
	SlotsOwned int    // gauge: slots (partitions of the fast tier) whose locks this replica grants

	// Links counts the links to this replica: the connections of clients (see package remote). On a client, it counts
	// the one connection to a replica.
	Links        int    // gauge
	LinksBroken  uint64 // links that ended while the client had sessions
	PassedOn     uint64 // renewals that this replica received from clients and passed on to the log
	LinkReceived uint64 // bytes received over links
	LinkSent     uint64 // bytes sent over links
	// Hosted counts the open sessions that this replica hosts for the lock service, the API for programs in other
	// languages. It includes only those that were opened through this replica.
	Hosted int // gauge

	Lingering int // gauge: locks that this process caches because of Linger, in use or idle

	Unsent   int // gauge: acquires that this process has not sent yet
	Waiting  int // gauge: acquires that wait in the queue
	UnderWay int // gauge: batches (not acquires) that were sent but are not applied yet

	Quotas []QuotaUse // gauges: usage of each of Options.Quotas, in the same order

	// Busiest lists the most requested names, the busiest first. All counts are halved after every 131,072 calls, so
	// recent calls weigh more.
	Busiest []NameCount

	// Jobs has the jobs for which this process is running election.Cron, by name. It also has those of which
	// Node.ClaimTime or an adapter has skipped a run here. Beyond 1,000 jobs, the latter share the empty name.
	Jobs map[string]JobStats
	// Elections has the elections for which this process is running election.Run, by name. Like Jobs, it counts before Since too.
	Elections map[string]ElectionStats
	// Spreads has the calls of election.Spread in this process, by prefix. Their keys are not in Elections.
	Spreads map[string]SpreadStats `json:",omitempty"`
}

// JobStats describe a scheduled job. Without election.Cron, only Skips, LastSkip and LastUnknown are set.
type JobStats struct {
	// LastSuccess is when the last successful run ended, in any process. It is zero if none is known.
	LastSuccess time.Time
	// Due is the first planned time after the last successful run, so it stays in the past while the job is overdue. In the
	// process that makes the first attempt of that run, it is one planned time later. It is zero if no run is planned.
	Due time.Time

	LastDuration time.Duration // gauge: of the last attempt in this process, or 0
	Failures     uint64        // attempts that failed in this process, and runs that it found abandoned by another
	Skips        uint64        // planned runs that this process found missed, and that will not be made up

	// LastFailure is when the last run failed for good, in any process. With election.AtLeastOnce, a run fails for good
	// only when no retry is left. It is zero if this process knows of no such run.
	LastFailure time.Time `json:",omitzero"`
	// LastSkip is when this process last added to Skips, or zero. It also covers the skips of other processes: all of
	// election.Cron, and those that Node.ClaimTime finds in the job's record.
	LastSkip time.Time `json:",omitzero"`
	// LastUnknown is the planned time of the last run that this process found without a record, or zero. Such a run may
	// have happened, or the job may not have existed then. It is not made up, and does not count in Skips.
	LastUnknown time.Time `json:",omitzero"`
}

// ElectionStats describe this process's part in an election.
type ElectionStats struct {
	Leading  bool   // gauge
	Failures uint64 // terms that were lost, or that an error of the function or the health check ended
}

// SpreadStats describe this process's part in a spread. All fields except Failures are gauges.
type SpreadStats struct {
	Keys       int // the keys in this process's list, except those whose function has returned election.ErrStop
	Leading    int // the keys whose lock this process holds, including those that are failing
	Failing    int // the keys whose function has failed in this process, and has not run for long since
	Leaderless int // the keys in this process's list that no process of the spread has held for some seconds
	// DeadlyKey names a key of this process that seems to kill the processes that run it: three or more have died soon
	// after they started it. Of several such keys, it is the one with the most deaths. It is usually empty.
	DeadlyKey string
	// ListFailing reports that the last call for the list of keys has failed, hangs or was refused.
	ListFailing bool
	// Failures counts the terms that were lost, or that an error or a panic of the function ended.
	Failures uint64
}

// A Refusal is the reason why an acquire was not granted. Its value is used as a label in metrics and traces.
type Refusal string

// The reasons for a refusal.
const (
	RefusalHeld      Refusal = "held"       // ErrHeld: the lock was held, and the call does not wait
	RefusalQueueFull Refusal = "queue_full" // ErrQueueFull: too many requests were waiting
	RefusalMode      Refusal = "mode"       // ErrMode: the lock is in use in a conflicting mode
	RefusalPermits   Refusal = "permits"    // ErrPermits: the number of semaphore permits is invalid or exceeds the total
	RefusalBusy      Refusal = "busy"       // ErrBusy: this node or the cluster is overloaded
	RefusalQuota     Refusal = "quota"      // ErrQuota: one of Options.Quotas was exceeded
	RefusalDenied    Refusal = "denied"     // ErrDenied: the caller lacks permission
	RefusalGaveUp    Refusal = "gave_up"    // the context ended first
	RefusalSession   Refusal = "session"    // the session had ended
)

// String returns the label.
func (r Refusal) String() string { return string(r) }

// A Loss is the reason why a hold was lost. Its value is used as a metric label.
type Loss string

// The reasons for a loss.
const (
	LossExpired Loss = "session_expired" // not renewed in time, or its process restarted
	LossClosed  Loss = "session_closed"  // the session was closed while the lock was held
	LossMaxHold Loss = "max_hold"        // the hold reached its MaxHold
	LossRevoked Loss = "revoked"         // an operator forced the hold or its session to end
	LossNode    Loss = "node"            // this node was closed or has failed
)

// String returns the label.
func (l Loss) String() string { return string(l) }

// A NameCount estimates how often a name was requested. After the first 8,192 calls since the counts were last halved,
// only a random one in sixteen calls is counted, and both numbers are estimates.
type NameCount struct {
	Name        string
	Calls, Over uint64 // Calls is the estimated count; Over is its error bound, the most by which Calls may be too high
}

// A Histogram counts values in power-of-two buckets.
type Histogram struct {
	// Counts[i] is the number of values that are at most 1<<i and more than half of that. Counts[0] counts all values
	// up to 1, and the last bucket also counts all larger values.
	Counts [histogramBuckets]uint64
	Sum    uint64 // sum of all values
}

// Count returns the number of values.
func (h *Histogram) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// histogramBuckets covers values up to 2^36 microseconds, about 19 hours.
const histogramBuckets = 37
