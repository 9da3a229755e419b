package quorumlock

import "github.com/quorumlock/quorumlock/locktype"

// A LockInfo describes one lock.
//
// See [locktype.LockInfo] for its fields.
type LockInfo = locktype.LockInfo

// A Holder describes a holder of a lock. Its times are for display only: they come from the wall clocks of two
// machines, and no decision depends on them. For a lingering lock (one that its process caches, see [Linger]), Token
// and AcquiredAt refer to the first grant, and the current Hold may have a larger token.
//
// See [locktype.Holder] for its fields.
type Holder = locktype.Holder

// A Waiter describes an entry in the wait queue of a lock.
//
// See [locktype.Waiter] for its fields.
type Waiter = locktype.Waiter

// A SessionInfo describes a session.
//
// See [locktype.SessionInfo] for its fields.
type SessionInfo = locktype.SessionInfo

// A ClientInfo describes a client: a process that is not a replica and takes locks through one. See package remote.
//
// See [locktype.ClientInfo] for its fields.
type ClientInfo = locktype.ClientInfo

// A SlotInfo describes a slot, which is a partition of the names of the fast tier (unreplicated locks, see
// [FastPrefix]). The replica that owns a slot grants its locks.
//
// See [locktype.SlotInfo] for its fields.
type SlotInfo = locktype.SlotInfo

// A JobInfo describes a job and its last claimed tick (scheduled run).
//
// See [locktype.JobInfo] for its fields.
type JobInfo = locktype.JobInfo

// An Audit identifies the operator who acts on another process's locks, and the reason. Both fields are required, and
// each must be 1 to MaxReasonLen bytes of UTF-8 without zero bytes. They are passed to the holder, and have no other
// use.
//
// See [locktype.Audit] for its fields.
type Audit = locktype.Audit

// A YieldRequest asks a holder to release its lock. See [Admin.RequestYield].
//
// See [locktype.YieldRequest] for its fields.
type YieldRequest = locktype.YieldRequest

// An Event is one change reported by [Node.Watch], or a part of the initial snapshot. The receiver may retain and
// modify it, except for the slice Event.Slots, which all watchers on a node share. That slice holds the indexes of a
// semaphore's permits, and is unrelated to the slots of the fast tier.
//
// See [locktype.Event] for its fields.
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
// See [locktype.Status] for its fields.
type Status = locktype.Status

// A GroupStatus is a replica's local view of one Raft group.
//
// See [locktype.GroupStatus] for its fields.
type GroupStatus = locktype.GroupStatus

// A Health reports how close the cluster is to losing its quorum. A follower gets this information from the leader.
//
// See [locktype.Health] for its fields.
type Health = locktype.Health

// A HealthLevel summarizes cluster health, from ok to failed. Its string is used as a metric label.
type HealthLevel = locktype.HealthLevel

// The levels of health.
const (
	HealthOK         HealthLevel = locktype.HealthOK         // "ok": all voters are reachable
	HealthStarting   HealthLevel = locktype.HealthStarting   // "starting": this replica cannot lock yet
	HealthDegraded   HealthLevel = locktype.HealthDegraded   // "degraded": voters are missing, and the cluster tolerates another failure
	HealthCritical   HealthLevel = locktype.HealthCritical   // "critical": voters are missing, and one more failure loses quorum
	HealthNoMajority HealthLevel = locktype.HealthNoMajority // "no majority": there is no quorum, so no lock can be granted
	HealthFailed     HealthLevel = locktype.HealthFailed     // "failed": this node has stopped: see Status.Err
)

// A ReplicaHealth reports whether a voter is participating in the cluster.
//
// See [locktype.ReplicaHealth] for its fields.
type ReplicaHealth = locktype.ReplicaHealth

// Stats holds a node's counters. Counting starts when [Node.Stats] is first called. The counters cover the lock
// operations of the node's own process, unless a field says otherwise. All fields except the gauges only increase.
//
// See [locktype.Stats] for its fields.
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
// See [locktype.NameCount] for its fields.
type NameCount = locktype.NameCount

// JobStats describe a scheduled job.
//
// See [locktype.JobStats] for its fields.
type JobStats = locktype.JobStats

// ElectionStats describe this process's part in an election.
//
// See [locktype.ElectionStats] for its fields.
type ElectionStats = locktype.ElectionStats

// A Histogram counts values in buckets whose bounds are powers of two.
//
// See [locktype.Histogram] for its fields.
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
// See [locktype.Quota] for its fields.
type Quota = locktype.Quota

// The bounds of a Quota, as reported by QuotaError.Bound.
const (
	QuotaRate    = locktype.QuotaRate    // "rate": Quota.Rate and Burst
	QuotaHolds   = locktype.QuotaHolds   // "holds": Quota.Holds
	QuotaWaiters = locktype.QuotaWaiters // "waiters": Quota.Waiters
)

// A QuotaUse reports the current usage of a quota.
//
// See [locktype.QuotaUse] for its fields.
type QuotaUse = locktype.QuotaUse

// A Member describes a replica of the cluster, as recorded in the log.
//
// See [locktype.Member] for its fields.
type Member = locktype.Member

// A MemberChange is a membership change that a replica has observed.
//
// See [locktype.MemberChange] for its fields.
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
// See [locktype.Replacement] for its fields.
type Replacement = locktype.Replacement

// A BackupInfo describes a backup.
//
// See [locktype.BackupInfo] for its fields.
type BackupInfo = locktype.BackupInfo

// A BackupGroup describes one Raft group in a backup. Of two backups of a cluster, the newer one has the higher term
// or, if the terms are equal, the higher index.
//
// See [locktype.BackupGroup] for its fields.
type BackupGroup = locktype.BackupGroup
