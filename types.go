package quorumlock

import "github.com/quorumlock/quorumlock/locktype"

// A LockInfo describes one lock.
//
// See [locktype.LockInfo] for its fields.
type LockInfo = locktype.LockInfo

// A Holder is a holder of a lock. Its times are for display: they come from the wall clocks
// of two machines, and nothing is decided by them. Of a lock that lingers, Token and
// AcquiredAt are those of the first grant; the Token of the present Hold may be larger.
//
// See [locktype.Holder] for its fields.
type Holder = locktype.Holder

// A Waiter is a waiter in the queue of a lock.
//
// See [locktype.Waiter] for its fields.
type Waiter = locktype.Waiter

// A SessionInfo describes a session.
//
// See [locktype.SessionInfo] for its fields.
type SessionInfo = locktype.SessionInfo

// A ClientInfo describes a client: a process without a replica, which locks through one. See package remote.
//
// See [locktype.ClientInfo] for its fields.
type ClientInfo = locktype.ClientInfo

// A SlotInfo describes a slot of the fast tier. The names of the tier are cut into slots, and the owner of a slot grants those that
// belong to it.
//
// See [locktype.SlotInfo] for its fields.
type SlotInfo = locktype.SlotInfo

// A JobInfo has the last claimed tick of a job.
//
// See [locktype.JobInfo] for its fields.
type JobInfo = locktype.JobInfo

// An Audit says which operator acts on the locks of others, and why. Both fields are
// required: 1 to MaxReasonLen bytes of UTF-8 each, without zero bytes. The holder receives
// both; nothing else reads them.
//
// See [locktype.Audit] for its fields.
type Audit = locktype.Audit

// A YieldRequest is a request to give a lock up, by Admin.RequestYield.
//
// See [locktype.YieldRequest] for its fields.
type YieldRequest = locktype.YieldRequest

// An Event is one change, or a part of the initial snapshot. The reader may keep and change
// it, except for Slots, which all readers on a node share.
//
// See [locktype.Event] for its fields.
type Event = locktype.Event

// An EventKind is the kind of an Event.
type EventKind = locktype.EventKind

// The kinds of events.
const (
	EventSnapshot   EventKind = locktype.EventSnapshot   // the state of some locks, in Locks
	EventSynced     EventKind = locktype.EventSynced     // the snapshot is complete
	EventMissed     EventKind = locktype.EventMissed     // the reader was too slow: discard the snapshot, a new one follows
	EventGranted    EventKind = locktype.EventGranted    // a lock was granted
	EventReleased   EventKind = locktype.EventReleased   // its holder released it
	EventKept       EventKind = locktype.EventKept       // its holder released it, and MinHold still keeps it
	EventLost       EventKind = locktype.EventLost       // its holder lost it: see Cause
	EventQueued     EventKind = locktype.EventQueued     // a caller joined the queue
	EventLeft       EventKind = locktype.EventLeft       // a caller left the queue without the lock
	EventDowngraded EventKind = locktype.EventDowngraded // an exclusive hold became a shared one
	EventResized    EventKind = locktype.EventResized    // the number of permits of a counted lock changed: Limit
	EventValue      EventKind = locktype.EventValue      // a holder published another value: Value
	EventSettled    EventKind = locktype.EventSettled    // a hold has another Token: it lingers no more, or its process was resumed
)

// A Status is what one replica knows of the cluster and of its own process, without asking
// the others.
//
// See [locktype.Status] for its fields.
type Status = locktype.Status

// A GroupStatus is what a replica knows about one Raft group.
//
// See [locktype.GroupStatus] for its fields.
type GroupStatus = locktype.GroupStatus

// A Health says how far the cluster is from losing its majority. A follower knows it from the leader.
//
// See [locktype.Health] for its fields.
type Health = locktype.Health

// A HealthLevel is the first thing to know of a Health. Its text is a label of metrics.
type HealthLevel = locktype.HealthLevel

// The levels of health.
const (
	HealthOK         HealthLevel = locktype.HealthOK         // "ok": all voters are reachable
	HealthStarting   HealthLevel = locktype.HealthStarting   // "starting": this replica cannot lock yet
	HealthDegraded   HealthLevel = locktype.HealthDegraded   // "degraded": voters are missing, and the cluster tolerates another failure
	HealthCritical   HealthLevel = locktype.HealthCritical   // "critical": voters are missing, and one more failure loses quorum
	HealthNoMajority HealthLevel = locktype.HealthNoMajority // "no majority": nothing can be locked
	HealthFailed     HealthLevel = locktype.HealthFailed     // "failed": this node has ended: see Status.Err
)

// A ReplicaHealth says whether a replica with a vote takes part.
//
// See [locktype.ReplicaHealth] for its fields.
type ReplicaHealth = locktype.ReplicaHealth

// Stats are the counters of this replica since it began to count. They concern the calls of
// its own process, unless a field says otherwise. All but the gauges only grow.
//
// See [locktype.Stats] for its fields.
type Stats = locktype.Stats

// A Refusal is the reason why an acquire was not granted. Its text is a label of metrics
// and traces.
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
	RefusalGaveUp    Refusal = locktype.RefusalGaveUp    // "gave_up": its ctx ended first
	RefusalSession   Refusal = locktype.RefusalSession   // "session": its session had ended
)

// A Loss says why a hold was lost. Its text is a label of metrics.
type Loss = locktype.Loss

// The reasons for a loss.
const (
	LossExpired Loss = locktype.LossExpired // "session_expired": not renewed in time, or its process restarted
	LossClosed  Loss = locktype.LossClosed  // "session_closed": its session was closed while it was held
	LossMaxHold Loss = locktype.LossMaxHold // "max_hold"
	LossRevoked Loss = locktype.LossRevoked // "revoked"
	LossNode    Loss = locktype.LossNode    // "node": this node was closed or has failed
)

// A NameCount estimates how often a name was asked for: at most Calls times, and at least
// Calls less Over. After the first 8,192 calls since all counts were last halved, only one
// call in sixteen is counted, chosen at random, and both numbers are estimates.
//
// See [locktype.NameCount] for its fields.
type NameCount = locktype.NameCount

// A Histogram counts values by powers of two.
//
// See [locktype.Histogram] for its fields.
type Histogram = locktype.Histogram

// A Quota limits what the callers of this process may ask for, so that a faulty caller does
// not starve the rest of the cluster. An acquire must satisfy every quota whose prefix its
// name begins with. Otherwise it is refused at once with a *QuotaError, before it reaches
// the log, and counts for none of them. Renewals, releases and all other calls are never
// limited.
//
// An acquire of several names counts once for each name that a quota applies to. If the
// names are in several groups, it is admitted group by group: when a later group is
// refused, the earlier names are released, but stay counted in Rate. A bound of 0 is no
// bound; a quota without any bound is an error in the options.
//
// See [locktype.Quota] for its fields.
type Quota = locktype.Quota

// What a Quota bounds.
const (
	QuotaRate    = locktype.QuotaRate    // "rate": Quota.Rate and Burst
	QuotaHolds   = locktype.QuotaHolds   // "holds": Quota.Holds
	QuotaWaiters = locktype.QuotaWaiters // "waiters": Quota.Waiters
)

// A QuotaUse says how much of a quota is in use.
//
// See [locktype.QuotaUse] for its fields.
type QuotaUse = locktype.QuotaUse

// A Member is a replica of the cluster, as the log records it.
//
// See [locktype.Member] for its fields.
type Member = locktype.Member

// A MemberChange is a change of the members that a replica has seen.
//
// See [locktype.MemberChange] for its fields.
type MemberChange = locktype.MemberChange

// A Step is a completed step in the replacement of a replica, by Admin.ReplaceReplica or by healing.
type Step = locktype.Step

// The steps of ReplaceReplica, in order.
const (
	StepRemoved Step = locktype.StepRemoved // "removed": the dead replica no longer counts for a majority
	StepAdded   Step = locktype.StepAdded   // "added": the new replica is a member without a vote: start it now, with Options.Join
	StepStarted Step = locktype.StepStarted // "started": the new replica was heard, and is catching up
	StepVotes   Step = locktype.StepVotes   // "has vote": the new replica has caught up, and has a vote
)

// A Replacement has the arguments of Admin.ReplaceReplica.
//
// See [locktype.Replacement] for its fields.
type Replacement = locktype.Replacement

// A BackupInfo describes a backup.
//
// See [locktype.BackupInfo] for its fields.
type BackupInfo = locktype.BackupInfo

// A BackupGroup describes one Raft group in a backup. Of two backups of a cluster, the one
// with the higher term is newer, and of two with the same term the one with the higher
// index.
//
// See [locktype.BackupGroup] for its fields.
type BackupGroup = locktype.BackupGroup
