package locktype

import "time"

// Stats are the counters of this replica since it began to count. They concern the calls of
// its own process, unless a field says otherwise. All but the gauges only grow.
type Stats struct {
	Since    time.Time          // when counting began
	Grants   uint64             // acquires that were granted
	Refusals map[Refusal]uint64 // acquires that were refused, by Refusal...
	Lost     map[Loss]uint64    // holds that were lost, by Loss...

	Waits     Histogram // of granted acquires, from the call to the grant; microseconds
	Holds     Histogram // from the grant until the lock was free again, as this replica saw it; microseconds
	Batches   Histogram // commands in each log entry that carries calls
	Proposals Histogram // of those entries, from the proposal until this replica applied them; microseconds
	Applies   Histogram // to apply the entries that the engine delivered together; microseconds
	Syncs     Histogram // of the log on this replica's disk, from a write until it was durable; microseconds

	LateRenewals  uint64 // times a session was in jeopardy; see Options.OnJeopardy
	Expiries      uint64 // sessions of any process that expired; with several groups, each counts its own
	LeaderChanges uint64 // times this replica noticed a new leader, in any group

	MemberChanges map[Step]uint64 // of those in Status.MemberChanges, by step

	Regrants uint64 // of the Grants, those of locks that lingered: they never saw the log

	// The fast tier counts for Grants, Refusals, Lost and Busiest, and for nothing else above or below.
	FastGrants uint64 // of the Grants, those of its names
	FastLost   uint64 // of the Lost, likewise
	SlotsOwned int    // gauge: slots of the tier that this replica owns

	// Links are those with clients (package remote) that end at this replica. A client has one, with a replica.
	Links        int    // gauge
	LinksBroken  uint64 // that ended while the client had sessions
	PassedOn     uint64 // renewals of clients that this replica put into the log
	LinkReceived uint64 // bytes that came over links
	LinkSent     uint64
	// Hosted are the open sessions of processes in other languages that were opened through this replica.
	Hosted int // gauge

	Lingering int // gauge: locks that this process keeps, in use or idle; see Linger

	Unsent   int // gauge: acquires that this process has not sent yet
	Waiting  int // gauge: acquires that wait in the queue
	UnderWay int // gauge: batches that were sent and are not applied yet

	Quotas []QuotaUse // gauges: of Options.Quotas, in their order

	// Busiest are the names that were asked for most, the busiest first. All counts are
	// halved after each 131,072 calls, so recent calls weigh more.
	Busiest []NameCount
}

// A Refusal is the reason why an acquire was not granted. Its text is a label of metrics
// and traces.
type Refusal string

// The reasons for a refusal.
const (
	RefusalHeld      Refusal = "held"       // ErrHeld, from a call that does not wait
	RefusalQueueFull Refusal = "queue_full" // ErrQueueFull
	RefusalMode      Refusal = "mode"       // ErrMode
	RefusalPermits   Refusal = "permits"    // ErrPermits
	RefusalBusy      Refusal = "busy"       // ErrBusy
	RefusalQuota     Refusal = "quota"      // ErrQuota
	RefusalDenied    Refusal = "denied"     // ErrDenied
	RefusalGaveUp    Refusal = "gave_up"    // its ctx ended first
	RefusalSession   Refusal = "session"    // its session had ended
)

// String returns the label.
func (r Refusal) String() string { return string(r) }

// A Loss says why a hold was lost. Its text is a label of metrics.
type Loss string

// The reasons for a loss.
const (
	LossExpired Loss = "session_expired" // not renewed in time, or its process restarted
	LossClosed  Loss = "session_closed"  // its session was closed while it was held
	LossMaxHold Loss = "max_hold"
	LossRevoked Loss = "revoked"
	LossNode    Loss = "node" // this node was closed or has failed
)

// String returns the label.
func (l Loss) String() string { return string(l) }

// A NameCount estimates how often a name was asked for: at most Calls times, and at least
// Calls less Over. After the first 8,192 calls since all counts were last halved, only one
// call in sixteen is counted, chosen at random, and both numbers are estimates.
type NameCount struct {
	Name        string
	Calls, Over uint64
}

// A Histogram counts values by powers of two.
type Histogram struct {
	// Counts[i] is the number of values that are at most 1<<i and more than half of that.
	// Counts[0] has those of at most 1, and the last also all larger ones.
	Counts [histogramBuckets]uint64
	Sum    uint64 // of all values
}

// Count returns the number of values.
func (h *Histogram) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// histogramBuckets reach to 2^36 microseconds, 19 hours.
const histogramBuckets = 37
