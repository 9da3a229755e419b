package quorumlock

import "github.com/quorumlock/quorumlock/locktype"

// A LockInfo describes one lock.
//
// Name is the lock's name, and Mode is how the lock is held. Holders are in grant order, and Waiters are in queue
// order. A counted lock has Limit permits, of which Taken are in use. DelayedUntil is the end of a [LockDelay] that
// blocks the lock. [locktype.LockInfo] has the declaration.
type LockInfo = locktype.LockInfo

// A Holder describes a holder of a lock. Its times are for display only: they come from the wall clocks of two
// machines, and no decision depends on them. For a lingering lock (one that its process caches, see [Linger]), Token
// and AcquiredAt refer to the first grant, and the current Hold may have a larger token.
//
// Its fields say who holds the lock, how, and for how long:
//
//   - Session and Hold identify the hold. Owner is the session's display name, and Replica identifies its process.
//   - Mode is how the lock is held, Token is the fencing token, and Value is what the holder publishes.
//   - Slots are the holder's permits of a counted lock. Names lists the locks that were acquired together.
//   - AcquiredAt is the time of the grant. LeaseUntil is when the session may expire unless it is renewed.
//   - MaxHold, MinHold, LockDelay and Lingers reflect the options of the acquire. HeldUntil is when MaxHold ends the
//     hold.
//   - Released reports that the holder has released the lock, but MinHold keeps it unavailable until KeptUntil.
//
// [locktype.Holder] has the declaration.
type Holder = locktype.Holder

// A Waiter describes an entry in the wait queue of a lock.
//
// Session and Hold identify the request. Owner is the session's display name, and Replica identifies its process. Mode
// and Permits say what the waiter asks for, and Names lists the locks that it requested together. Value is what the
// waiter publishes, and Since is when the wait began. [locktype.Waiter] has the declaration.
type Waiter = locktype.Waiter

// A SessionInfo describes a session.
//
// ID identifies the session, Owner is its display name, and Replica identifies its process. TTL is how long the session
// lasts without a renewal. It began at OpenedAt, was last renewed at RenewedAt, and may expire at LeaseUntil. Holds and
// Waits count the names that it holds and waits for. [locktype.SessionInfo] has the declaration.
type SessionInfo = locktype.SessionInfo

// A ClientInfo describes a client: a process that is not a replica and takes locks through one. See package remote.
//
// ID is the client's number, and Owner is the display name of its first session. The client has been connected to
// Replica since LinkedAt. Its last renewal was at RenewedAt, and it is removed after TTL without a renewal. Sessions,
// Holds and Waits count its open sessions, the strict locks that it holds, and the names that it waits for.
// [locktype.ClientInfo] has the declaration.
type ClientInfo = locktype.ClientInfo

// A SlotInfo describes a slot, which is a partition of the names of the fast tier (unreplicated locks, see
// [FastPrefix]). The replica that owns a slot grants its locks.
//
// Slot is the slot's index. Owner is the ID of the replica that owns the slot, or 0, and Since is when that replica
// acquired it. Names, Holds and Waits are the counts that the owner reports. If the owner did not report, Err says why.
// [locktype.SlotInfo] has the declaration.
type SlotInfo = locktype.SlotInfo

// A JobInfo describes a job and its last claimed tick (scheduled run).
//
// Name is the job's name, and Tick is the number of the run. Replica identifies the process that claimed the run, at
// ClaimedAt. The method Ahead returns how far the tick is in the future. Four flags describe the run:
//
//   - Skipped: no process got the run, because it was planned before this cluster began.
//   - Running: a run of election.Cron has no outcome yet.
//   - Failed: a run of election.Cron has failed or lost its process, and has not succeeded since.
//   - Restored: the tick comes from a backup or an earlier cluster.
//
// LastSuccess is when the last successful run of election.Cron ended. A job of election.Cron that has had no run yet has
// only its Name, so its Replica is 0.
//
// [locktype.JobInfo] has the declaration.
type JobInfo = locktype.JobInfo

// An Audit identifies the operator who acts on another process's locks, and the reason. Both fields are required, and
// each must be 1 to MaxReasonLen bytes of UTF-8 without zero bytes. They are passed to the holder, and have no other
// use.
//
// By names the operator, and Reason says why the operator acts. [locktype.Audit] has the declaration.
type Audit = locktype.Audit

// A YieldRequest asks a holder to release its lock. See [Admin.RequestYield].
//
// It embeds an [Audit], in which By names the operator and Reason says why. [locktype.YieldRequest] has the
// declaration.
type YieldRequest = locktype.YieldRequest

// An Event is one change reported by [Node.Watch], or a part of the initial snapshot. The receiver may retain and
// modify it, except for the slice Event.Slots, which all watchers on a node share. That slice holds the indexes of a
// semaphore's permits, and is unrelated to the slots of the fast tier.
//
// Kind says what happened to the lock called Name. Session and Hold identify the hold or wait, Owner is the session's
// display name, and Token is the fencing token. The other fields depend on the kind:
//
//   - EventSnapshot sets Locks.
//   - EventGranted sets Mode, Slots, Value and Lingers, which mean the same as in a [Holder].
//   - EventValue sets the new Value, and EventResized sets the new Limit.
//   - EventLost sets Cause. So does EventLeft, unless the waiter canceled.
//
// [locktype.Event] has the declaration.
type Event = locktype.Event

// An EventKind is the kind of an Event.
type EventKind = locktype.EventKind

// The kinds of events.
const (
	EventSnapshot   EventKind = locktype.EventSnapshot   // the state of some locks, in Locks
	EventSynced     EventKind = locktype.EventSynced     // the snapshot is complete
	EventMissed     EventKind = locktype.EventMissed     // the watcher fell behind: discard the snapshot, a new one follows
	EventGranted    EventKind = locktype.EventGranted    // a lock was granted
	EventReleased   EventKind = locktype.EventReleased   // a lock was released
	EventKept       EventKind = locktype.EventKept       // the holder released a lock, but the cluster keeps it unavailable until MinHold ends
	EventLost       EventKind = locktype.EventLost       // a lock was lost: see Cause
	EventQueued     EventKind = locktype.EventQueued     // a caller joined the queue
	EventLeft       EventKind = locktype.EventLeft       // a caller left the queue without the lock
	EventDowngraded EventKind = locktype.EventDowngraded // an exclusive hold became a shared one
	EventResized    EventKind = locktype.EventResized    // the number of permits of a counted lock changed: see Limit
	EventValue      EventKind = locktype.EventValue      // a holder published a new value: see Value

	// EventSettled reports that an existing hold has a new Token. The name comes from the usual case: a process that
	// caches a lock (see [Linger]) issues tokens itself, and settles up with the cluster by reporting the last of them
	// when the caching stops. A hold also gets a new token when a restarted client resumes it.
	EventSettled EventKind = locktype.EventSettled
)

// A Status is one node's local view of the cluster and of its own process. See [Node.Status].
//
// Most programs need four fields. Ready reports whether the node can take locks, and Health says how close the cluster
// is to losing its quorum. Warnings lists conditions that need attention. Err says why the node has stopped, or is nil.
// The other fields give details:
//
//   - ReplicaID identifies this process, and Epoch increases each time its replica starts.
//   - Client is true on a remote client, and on an instance that does not vote. Link is the replica that a client is
//     connected to.
//   - Sessions, Holds and Waits count this process's sessions, holds and pending acquires.
//   - ClusterID identifies the cluster, Voters has the voters' addresses, and Groups describes each Raft group.
//   - QuorumOnOneMachine reports that one machine hosts a quorum of three or more voters.
//   - Unreachable lists recent connection failures, and MemberChanges lists recent membership changes.
//   - Level is the cluster's feature level, and MaxLevel is the highest level that this version supports.
//   - PeerAuthentication says what a peer must have to connect, such as "secret" or "none".
//   - SecretCount is the number of different secrets that this process has.
//   - Certificate is the earliest expiry in the TLS certificate's chain. That period began at CertificateStart.
//   - SchedulingDelay is how long a goroutine of this process waits for a processor.
//
// [locktype.Status] has the declaration.
type Status = locktype.Status

// A GroupStatus is a replica's local view of one Raft group.
//
// Leader and Term identify the Raft leader, and Applied is the index of the last applied log entry. Locks counts the
// names in use, Waiting counts the waiters, and Token is the last token granted. Grants and Queued count the requests
// that were granted, and that had to wait, since this replica started. Snapshot is the index of the newest snapshot,
// and SnapshotAt is when this process last wrote or loaded a snapshot. [locktype.GroupStatus] has the declaration.
type GroupStatus = locktype.GroupStatus

// A Health reports how close the cluster is to losing its quorum. A follower gets this information from the leader.
//
// Level is the overall result, Summary explains it, and Since is when health dropped to that level. Voters counts all
// voters, and Reachable counts the voters that respond. Spare is how many more voters can fail without losing the
// quorum. Replicas describes each voter. WantedVoters exceeds Voters while the cluster has fewer voters than its
// instances allow, for example because the disk of one has failed. [locktype.Health] has the declaration.
type Health = locktype.Health

// A HealthLevel summarizes cluster health, from ok to failed. Its string is used as a metric label.
type HealthLevel = locktype.HealthLevel

// The levels of health.
const (
	HealthOK         HealthLevel = locktype.HealthOK         // "ok": all voters are reachable
	HealthStarting   HealthLevel = locktype.HealthStarting   // "starting": this replica cannot lock yet
	HealthDegraded   HealthLevel = locktype.HealthDegraded   // "degraded": voters are missing, and the cluster tolerates another failure; or it has too few voters
	HealthCritical   HealthLevel = locktype.HealthCritical   // "critical": voters are missing, and one more failure loses quorum
	HealthNoMajority HealthLevel = locktype.HealthNoMajority // "no majority": there is no quorum, so no lock can be granted
	HealthFailed     HealthLevel = locktype.HealthFailed     // "failed": this node has stopped: see Status.Err
)

// A ReplicaHealth reports whether a voter is participating in the cluster.
//
// ID and Address identify the voter. Reachable reports whether it responds, and LastContact is when it last did. Err
// says why connections to it fail, if that is known. [locktype.ReplicaHealth] has the declaration.
type ReplicaHealth = locktype.ReplicaHealth

// Stats holds a node's counters. Counting starts when [Node.Stats] is first called. The counters cover the lock
// operations of the node's own process, unless a field says otherwise. All fields except the gauges only increase.
//
// Since is when counting started. The other fields fall into groups:
//
//   - Grants and Refusals count acquires by their outcome, and Lost counts lost holds. Busiest lists the most requested
//     names.
//   - Waits and Holds are histograms of how long acquires waited and how long locks were held, in microseconds.
//   - Jobs, Elections and Spreads describe this process's scheduled jobs, elections and spreads, by name.
//   - LateRenewals counts renewals that were overdue, and Expiries counts the expired sessions of all processes.
//   - LeaderChanges and MemberChanges count changes in the cluster. Foundings counts the clusters that this instance
//     has helped to bootstrap, and Founded is when its current cluster began to grant locks.
//   - Batches, Proposals, Applies and Syncs are histograms of the log's batch sizes and latencies.
//   - Unsent, Waiting and UnderWay are gauges of pending work, and Quotas has the usage of each quota.
//   - Regrants counts grants from the cache of [Linger], and Lingering is the number of cached locks.
//   - FastGrants, FastLost and SlotsOwned describe the fast tier.
//   - Links, LinksBroken, LinkReceived, LinkSent and PassedOn describe the connections of clients and their traffic.
//     Hosted is the number of open lock-service sessions.
//
// [locktype.Stats] has the declaration.
type Stats = locktype.Stats

// A Refusal is the reason why an acquire was not granted. Its string is used as a label in metrics and traces.
type Refusal = locktype.Refusal

// The reasons for a refusal.
const (
	RefusalHeld      Refusal = locktype.RefusalHeld      // "held": ErrHeld, from a call that does not wait
	RefusalQueueFull Refusal = locktype.RefusalQueueFull // "queue_full": ErrQueueFull
	RefusalMode      Refusal = locktype.RefusalMode      // "mode": ErrMode
	RefusalPermits   Refusal = locktype.RefusalPermits   // "permits": ErrPermits
	RefusalBusy      Refusal = locktype.RefusalBusy      // "busy": ErrBusy
	RefusalQuota     Refusal = locktype.RefusalQuota     // "quota": ErrQuota
	RefusalDenied    Refusal = locktype.RefusalDenied    // "denied": ErrDenied
	RefusalGaveUp    Refusal = locktype.RefusalGaveUp    // "gave_up": the call's ctx ended first
	RefusalSession   Refusal = locktype.RefusalSession   // "session": the call's session had ended
)

// A Loss is the reason why a hold was lost. Its string is used as a metric label.
type Loss = locktype.Loss

// The reasons for a loss.
const (
	LossExpired Loss = locktype.LossExpired // "session_expired": the session was not renewed in time, or its process restarted
	LossClosed  Loss = locktype.LossClosed  // "session_closed": the session was closed while the lock was held
	LossMaxHold Loss = locktype.LossMaxHold // "max_hold": the hold reached its MaxHold
	LossRevoked Loss = locktype.LossRevoked // "revoked": an operator forced the hold or its session to end
	LossNode    Loss = locktype.LossNode    // "node": this node was closed or has failed
)

// A NameCount reports how often a name was requested. Calls is an estimate and Over is its maximum overcount, so the
// true count is between Calls - Over and Calls.
//
// All counts are halved periodically (see Stats.Busiest). After the first 8,192 calls of each period, only a random one
// in sixteen calls is counted, so the true count may then fall outside those bounds.
//
// Name is the name of the lock. [locktype.NameCount] has the declaration.
type NameCount = locktype.NameCount

// JobStats describe a scheduled job.
//
// LastSuccess is when the last successful run ended, in any process. Due is the next planned time after that run, so it
// stays in the past while the job is overdue. LastDuration is the length of the last attempt in this process. Failures
// and Skips count the failed attempts and missed runs that this process has seen.
//
// LastFailure is when a run last failed with no retry left, in any process. LastSkip is when Skips last grew in any
// process, as far as this one knows. LastUnknown is the planned time of the last run without a record, which may have
// happened. [locktype.JobStats] has the declaration.
type JobStats = locktype.JobStats

// ElectionStats describe this process's part in an election.
//
// Leading reports whether this process is the leader. Failures counts the terms that were lost, or that ended with an
// error of the function or the health check. [locktype.ElectionStats] has the declaration.
type ElectionStats = locktype.ElectionStats

// SpreadStats describe this process's part in a spread (election.Spread).
//
// Keys counts the keys that this process would run. Leading counts the keys whose lock it holds, and Failing counts those whose
// function keeps failing. Leaderless counts the listed keys that no process of the spread holds. DeadlyKey names a key that
// seems to kill the processes that run it. ListFailing reports that the list cannot be read. Failures counts the terms that
// were lost or have failed. [locktype.SpreadStats] has the declaration.
type SpreadStats = locktype.SpreadStats

// A Histogram counts values in buckets whose bounds are powers of two.
//
// Counts[i] is the number of values that are at most 1<<i and fit no earlier bucket. The last bucket also counts all
// larger values. Sum is the sum of all values, and the method Count returns their number. [locktype.Histogram] has the
// declaration.
type Histogram = locktype.Histogram

// A Quota limits the acquires of this process, so that a faulty caller cannot starve the rest of the cluster. An
// acquire must satisfy every quota whose prefix matches its name. Otherwise it is rejected at once with a
// [*QuotaError], before it reaches the log, and counts against no quota. Renewals, releases and all other calls are
// never limited.
//
// An acquire of several names counts once for each name that matches a quota. If the names are in several Raft groups,
// it is admitted group by group. When a later group is rejected, the earlier names are released but still count against
// Rate. A bound of 0 means no bound, and a quota without any bound is an invalid option.
//
// Prefix selects the names that the quota applies to, and PerSession applies the quota to each session separately. The
// other fields are the bounds:
//
//   - Rate limits the acquires per second, and Burst is how many are allowed at once after an idle period.
//   - Holds limits the locks that are held or requested at once.
//   - Waiters limits the acquires that wait at once.
//
// [locktype.Quota] has the declaration.
type Quota = locktype.Quota

// The bounds of a Quota, as reported by QuotaError.Bound.
const (
	QuotaRate    = locktype.QuotaRate    // "rate": Quota.Rate and Burst
	QuotaHolds   = locktype.QuotaHolds   // "holds": Quota.Holds
	QuotaWaiters = locktype.QuotaWaiters // "waiters": Quota.Waiters
)

// A QuotaUse reports the current usage of a quota.
//
// Holds and Waiters are the amounts that count against the bounds of Quota now. Refusals counts the rejected acquires
// for each bound. [locktype.QuotaUse] has the declaration.
type QuotaUse = locktype.QuotaUse

// A Member describes a replica of the cluster, as recorded in the log.
//
// ID identifies the replica, Address is where the other replicas dial it, and Zone is its Options.Zone. Voting reports
// that it is a voter now, and NonVoting that it is configured never to vote. MaxLevel is the highest feature level that
// it supports. [locktype.Member] has the declaration.
type Member = locktype.Member

// A MemberChange is a membership change that a replica has observed.
//
// Replica and Address identify the member. Step says whether it was added, removed or made a voter, and At is when the
// change was observed. [locktype.MemberChange] has the declaration.
type MemberChange = locktype.MemberChange

// A Step is a completed step in the replacement of a replica, either by [Admin.ReplaceReplica] or by healing (the
// automatic replacement of a replica that lost its disk).
type Step = locktype.Step

// The steps of ReplaceReplica, in order.
const (
	StepRemoved Step = locktype.StepRemoved // "removed": the dead replica no longer counts toward a quorum
	StepAdded   Step = locktype.StepAdded   // "added": the new replica is a non-voting member: start it now, with Options.Join
	StepStarted Step = locktype.StepStarted // "started": the new replica has made contact and is catching up
	StepVotes   Step = locktype.StepVotes   // "has vote": the new replica has caught up and has become a voter
)

// A Replacement holds the arguments of [Admin.ReplaceReplica].
//
// Dead is the ID of the member to replace. ID and Address belong to the new replica, whose ID must never have been
// used. OnStep, if not nil, is called once for each [Step]. [locktype.Replacement] has the declaration.
type Replacement = locktype.Replacement
