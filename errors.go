package quorumlock

import (
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// Errors for requests that the cluster rejected.
var (
	// ErrHeld is returned when the lock is already held, even by the same session. TryAcquire returns it at once, and
	// Acquire returns it if ctx ends while the call waits in the queue. The error is a *HeldError, which names the
	// holders.
	ErrHeld = errs.ErrHeld
	// ErrQueueFull is returned when the lock's wait queue has reached MaxQueue, or the session has reached MaxWaits.
	ErrQueueFull = errs.ErrQueueFull
	// ErrNotHeld is returned when the hold, session or job in question does not exist. Hold.Err returns it after
	// Release, and Admin methods return it as their general "not found" error. A lock that was taken from its holder
	// yields ErrLost instead, and a failed TryAcquire yields ErrHeld.
	ErrNotHeld = errs.ErrNotHeld
	// ErrMode is returned when the name is in use in another mode, or as a counted lock (a semaphore) with another
	// limit. The error is then a *ModeError, which has both modes. ErrMode is also returned for an operation that the
	// mode does not support.
	ErrMode = errs.ErrMode
	// ErrPermits is returned to a waiter that requested more permits than the lock has after Admin.Resize.
	ErrPermits = errs.ErrPermits
	// ErrNoWaiter is returned by Hold.HandOver when the target session is not waiting for the lock.
	ErrNoWaiter = errs.ErrNoWaiter
	// ErrTooManyJobs is returned by ClaimTick, which claims a tick (one run of a scheduled job), for a new job when the
	// cluster already stores MaxJobs jobs. See Admin.ForgetJob.
	ErrTooManyJobs = errs.ErrTooManyJobs
	// ErrTickAhead is returned by ClaimTime, which uses a run's planned time as its tick, when that time or the last
	// claimed time is more than MaxTickAhead in the future. The error is a *TickError, which has both times.
	ErrTickAhead = errs.ErrTickAhead
)

// Errors for a hold or a session that has ended.
var (
	// ErrLost is returned when a hold ended without being released by its holder. The error is a *LostError, which has
	// the cause.
	ErrLost = errs.ErrLost
	// ErrSessionExpired is returned when the session was not renewed in time: either the cluster expired it, or its
	// local lease (the time for which this process may rely on it) ran out on this process's clock.
	ErrSessionExpired = errs.ErrSessionExpired
	// ErrSessionClosed is returned after Session.Close.
	ErrSessionClosed = errs.ErrSessionClosed
	// ErrRevoked is returned when an operator forced the hold or the session to end. The error is a *RevokedError,
	// which has the operator and the reason.
	ErrRevoked = errs.ErrRevoked
	// ErrMaxHold is returned when the hold has reached its MaxHold.
	ErrMaxHold = errs.ErrMaxHold
)

// Errors caused by the state of the cluster or of this process. A retry may succeed, except after ErrClosed and
// ErrRemoved.
var (
	// ErrNoQuorum is returned when a quorum (a majority of the voters) does not respond. It reports an outage, whereas
	// ErrMajority rejects a membership change that would cause one.
	//
	// A call whose ctx ends before the response returns an error that matches ctx's error. A short deadline alone is no
	// sign of an outage. So the error also matches ErrNoQuorum only if this replica has no contact with a leader or a
	// quorum, or got no response within an election timeout. With or without ErrNoQuorum, it is unknown whether the
	// call took effect. An acquire is undone, however: if it took the lock, the lock is released. A request that was
	// not sent yet is dropped.
	//
	// A client or an instance allows an election timeout for a change of its leader or its link, unless it knows of an
	// outage.
	//
	// errors.As finds a *NoQuorumError, which lists the unreachable replicas and the reasons. On a client (a node
	// without a replica), that list is available once the replica that serves the client has reported it.
	//
	// On a client, ClaimTick, ClaimTime and the Admin methods may return ErrNoQuorum before ctx ends, if the response
	// was lost and cannot be recovered. It is then unknown whether the call took effect.
	ErrNoQuorum = errs.ErrNoQuorum
	// ErrBusy is returned at once when the node's send queue is full. Acquires and other calls have separate queues,
	// and calls whose ctx has ended do not count. A client's acquire also returns ErrBusy if the cluster is so
	// overloaded that a response before ctx's deadline is unlikely. A failover or a slower network alone is not an
	// overload.
	ErrBusy = errs.ErrBusy
	// ErrQuota is returned at once when an acquire would exceed one of Options.Quotas. The error is a *QuotaError,
	// which has the quota and the time to wait before a retry.
	ErrQuota = errs.ErrQuota
	// ErrTransfer is returned by Admin.TransferLeadership when the target did not become leader in time.
	ErrTransfer = errs.ErrTransfer
	// ErrReplicaAlive is returned by Admin.ReplaceReplica when the replica to be replaced has responded recently.
	ErrReplicaAlive = errs.ErrReplicaAlive
	// ErrMajority means "this change would lose the majority". It rejects a membership change that would leave the
	// cluster without a reachable quorum. Nothing was changed. In contrast, ErrNoQuorum means that a quorum did not
	// respond, and that the outcome is unknown.
	ErrMajority = errs.ErrMajority
	// ErrUnfinished is returned when ctx ended before a membership change was complete. Repeat the call to resume the
	// change.
	ErrUnfinished = errs.ErrUnfinished
	// ErrClosed is returned after Node.Close or Node.Shutdown.
	ErrClosed = errs.ErrClosed
	// ErrRemoved is returned when this replica was removed from the cluster. Its process has lost its locks, and its
	// replica ID can never be used again.
	ErrRemoved = errs.ErrRemoved
)

// Errors of usage, configuration or stored data. A retry cannot succeed.
var (
	// ErrInvalid is returned for an invalid argument or option of a call. The error is an *InvalidError, which has the
	// argument, its value and the violated rule.
	ErrInvalid = errs.ErrInvalid
	// ErrNotReplica is returned by a client (see package remote) for an operation that requires a replica: the Admin
	// methods that change the membership or the leader, write a backup, or force a hold or session to end.
	ErrNotReplica = errs.ErrNotReplica
	// ErrDenied is returned by a client (see package remote) when the application that serves it does not authorize the
	// call. The error includes the application's reason.
	ErrDenied = errs.ErrDenied
	// ErrTakenOver is returned by a client (see package remote) after another process has connected with its identity
	// (the secret with which a restarted client resumes its locks).
	ErrTakenOver = errs.ErrTakenOver
	// ErrNotMember is returned by an Admin method that needs an existing member, when the replica ID is not in the
	// cluster, or is not a voter where a voter is required. For a replica that cannot be added, see ErrMember.
	ErrNotMember = errs.ErrNotMember
	// ErrMember is returned when a request to add a replica to the cluster is rejected. The replica's ID is invalid or
	// belongs to a member with another address; its address is invalid or belongs to another member; or it is already a
	// voter and so cannot replace a dead replica. The similarly named ErrNotMember is for an unknown replica, and
	// ErrMembers for a conflict over Options.Members.
	ErrMember = errs.ErrMember
	// ErrUsedReplica is returned for an attempt to reuse the ID of a removed replica. It matches ErrMember.
	ErrUsedReplica = errs.ErrUsedReplica
	// ErrLastVoter is returned for an attempt to remove the only voter.
	ErrLastVoter = errs.ErrLastVoter
	// ErrOptions is returned for invalid options of a node or a session. The error from Open lists every problem, not
	// just the first.
	ErrOptions = errs.ErrOptions
	// ErrDirectory is returned by Open when Dir belongs to another replica, cluster or host, is in use, or contains
	// corrupt data.
	ErrDirectory = errs.ErrDirectory
	// ErrWiped is returned when this replica's directory is new although its peers have seen the replica before. A
	// wiped replica has forgotten its votes and acknowledged entries, and could help to grant a lock twice, so its
	// peers reject it.
	ErrWiped = errs.ErrWiped
	// ErrMembers is returned at startup for a conflict over Options.Members: the initial members disagree on the IDs;
	// the IDs differ from those that the directory was bootstrapped with; or a new initial member finds an already
	// bootstrapped cluster at one of the addresses. Unlike ErrMember and ErrNotMember, it concerns this replica's
	// configuration, not the argument of a membership change.
	ErrMembers = errs.ErrMembers
	// ErrBackup is returned for a file that is not a backup, is truncated or corrupt, or cannot be restored into this
	// cluster.
	ErrBackup = errs.ErrBackup
	// ErrGroups is returned when Options.Groups differs from the number of Raft groups that
	// the cluster was bootstrapped with, and for a group that does not exist.
	ErrGroups = errs.ErrGroups
	// ErrFormat is returned when the log, a snapshot or a backup has an unknown format: either a newer version wrote
	// it, or it is corrupt. A client also returns it if it reaches only replicas of a release that is too old.
	ErrFormat = errs.ErrFormat
)

// Retryable reports whether the call that returned err may succeed if it is repeated with the same arguments on the
// same node. Use it in loops that retry an acquire, the claim of a tick or a membership change.
//
// It returns true for:
//
//   - Transient conditions: ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull, ErrTransfer, ErrReplicaAlive,
//     ErrMajority, ErrUnfinished and ErrTickAhead. A [*QuotaError] says how long to wait.
//   - A lost hold or session: ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired and ErrSessionClosed. The methods of
//     Node continue on a new default session, but a *Session that has ended cannot be used again. This case includes a
//     Do whose function returned context.Canceled because of the loss, unless the caller's ctx was canceled too.
//   - An exceeded deadline. Retry with a ctx that has a later deadline.
//
// It returns false for everything else: nil, a closed or removed node (although its sessions end too), a canceled ctx,
// an error from the caller's own function, and usage errors such as one name in two modes (ErrMode), too many jobs
// (ErrTooManyJobs) or an unusable directory.
//
// After an error that matches [ErrNoQuorum] or a context error, it is unknown whether the call took effect. Back off
// between retries, with jitter.
func Retryable(err error) bool { return errs.Retryable(err) }

// An InvalidError describes an invalid argument or option. With errors.Is, it matches ErrInvalid and any *InvalidError
// with the same What.
//
// What names the argument or option, Value is what the caller passed, and Rule is the requirement that the value
// violates. [locktype.InvalidError] has the declaration.
type InvalidError = locktype.InvalidError

// A NoQuorumError lists the replicas that were unreachable when a quorum did not respond. It matches ErrNoQuorum.
//
// Its only field, Health, is the [Health] of the cluster as this node saw it. [locktype.NoQuorumError] has the
// declaration.
type NoQuorumError = locktype.NoQuorumError

// A LostError reports which hold was lost, when and why. With errors.Is, it matches ErrLost and its cause, which is one
// of:
//
//   - ErrSessionExpired. The error also matches ErrNoQuorum if the session's local lease ran out because renewals
//     failed. A fast lock (an unreplicated lock, see [FastPrefix]) is renewed by the one replica that granted it. For
//     such a lock, ErrNoQuorum means that the granting replica did not respond, and the error reports whether it is
//     unreachable.
//   - ErrSessionClosed, ErrMaxHold or ErrRevoked.
//   - ErrClosed if the node was closed, or else the error that stopped the node, such as ErrRemoved.
//
// Name and Token identify the hold. Cause is the reason, and At is when this process noticed the loss.
// [locktype.LostError] has the declaration.
type LostError = locktype.LostError

// A RevokedError reports which operator forced a hold or a session to end, and why. It matches ErrRevoked.
//
// It embeds an [Audit], in which By names the operator and Reason says why. [locktype.RevokedError] has the
// declaration.
type RevokedError = locktype.RevokedError

// A HeldError lists the holders of a lock that was not granted. With errors.Is, it matches ErrHeld, and also ctx's
// error if ctx ended the wait.
//
// Name is the lock, Holders are its holders, and Mode is how they hold it. Ahead is the number of waiters before this
// call. Delayed reports that a [LockDelay] blocks the lock. A counted lock has Limit permits, of which Taken are in
// use. [locktype.HeldError] has the declaration.
type HeldError = locktype.HeldError

// A ModeError reports the mode in which a name is in use. It matches ErrMode.
//
// Name is the lock. Mode and Limit say how the lock is being used, and AskedMode and AskedLimit say what the caller
// asked for. The limits apply only to counted locks. [locktype.ModeError] has the declaration.
type ModeError = locktype.ModeError

// A QuotaError reports which of Options.Quotas an acquire would exceed. It matches ErrQuota.
//
// Quota is the exceeded quota, and Bound says which of its bounds was exceeded. Names counts the call's names that the
// quota applies to. RetryAfter is the time until the rate limit allows the call, or 0 if that is unknown.
// [locktype.QuotaError] has the declaration.
type QuotaError = locktype.QuotaError

// A TickError reports a time that could not be claimed because a clock is wrong, either in this process or in the
// process that claimed the last tick. It matches ErrTickAhead.
//
// Job is the job's name, Planned is the scheduled time of the run, and Now is this process's clock. Last is the last
// claimed tick, if that tick is in the future. [locktype.TickError] has the declaration.
type TickError = locktype.TickError
