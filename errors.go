package quorumlock

import (
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// Refusals: the cluster answered no.
var (
	// ErrHeld is returned when the lock is held, also by the same session: at once by
	// TryAcquire, and by Acquire when ctx ends while it waits in the queue. The error is a *HeldError,
	// which names the holders.
	ErrHeld = errs.ErrHeld
	// ErrQueueFull is returned when the wait queue has reached its limit (MaxQueue), or the
	// session its limit of waits (MaxWaits).
	ErrQueueFull = errs.ErrQueueFull
	// ErrNotHeld is returned by Hold.Err after Release, and by calls about a hold, session
	// or job that does not exist.
	ErrNotHeld = errs.ErrNotHeld
	// ErrMode is returned when the name is in use in another mode, or as a counted lock
	// with another limit. The error is a *ModeError, which names both.
	ErrMode = errs.ErrMode
	// ErrPermits is returned to a waiter that asked for more permits than the lock has
	// after Admin.Resize.
	ErrPermits = errs.ErrPermits
	// ErrNoWaiter is returned by Hold.HandOver when the session does not wait for the lock.
	ErrNoWaiter = errs.ErrNoWaiter
	// ErrTooManyJobs is returned by ClaimTick for a new job when the cluster already
	// remembers MaxJobs: see Admin.ForgetJob.
	ErrTooManyJobs = errs.ErrTooManyJobs
	// ErrTickAhead is returned by ClaimTime when the planned time, or the last claimed one,
	// is more than MaxTickAhead in the future. The error is a *TickError, which says which.
	ErrTickAhead = errs.ErrTickAhead
)

// Losses: a hold or a session ended.
var (
	// ErrLost is returned when a hold ended although its holder did not release it. The
	// error is a *LostError, which has the cause.
	ErrLost = errs.ErrLost
	// ErrSessionExpired is returned when the session was not renewed in time: the cluster
	// ended it, or this process can no longer trust it.
	ErrSessionExpired = errs.ErrSessionExpired
	// ErrSessionClosed is returned after Session.Close.
	ErrSessionClosed = errs.ErrSessionClosed
	// ErrRevoked is returned when an operator forced the hold or the session to end. The
	// error is a *RevokedError, which says who did and why.
	ErrRevoked = errs.ErrRevoked
	// ErrMaxHold is returned when the hold has reached its MaxHold.
	ErrMaxHold = errs.ErrMaxHold
)

// Conditions of the cluster or of this process: a retry may succeed.
var (
	// ErrNoQuorum is returned when a majority of the replicas does not answer. A call whose
	// ctx ends before its answer returns an error that matches ctx's error. The error
	// matches ErrNoQuorum as well only if the call had enough time: this replica hears no
	// leader or no majority, or got no answer within an election timeout. In both cases it
	// is unknown whether the call took effect, but it leaves nothing behind: a lock that it
	// took is released, and a request that was not sent yet never is. errors.As finds a
	// *NoQuorumError, which says who cannot be reached, and why. A client finds it once its replica has told it.
	//
	// On a client, ClaimTick, ClaimTime and the calls of Admin may return ErrNoQuorum before ctx ends, if
	// the answer was lost and cannot be recovered. It is then unknown whether the call took effect.
	ErrNoQuorum = errs.ErrNoQuorum
	// ErrBusy is returned at once when the node's send queue is full: one for acquires, one
	// for other calls. Calls whose ctx has ended do not count. An acquire of a client also gets it if
	// the cluster is so overloaded that no answer could come before the deadline of its ctx.
	ErrBusy = errs.ErrBusy
	// ErrQuota is returned at once when an acquire would exceed one of Options.Quotas. The
	// error is a *QuotaError, which says which quota, and when to retry.
	ErrQuota = errs.ErrQuota
	// ErrTransfer is returned when the chosen replica did not become leader in time.
	ErrTransfer = errs.ErrTransfer
	// ErrReplicaAlive is returned by ReplaceReplica when the replica to be replaced was
	// heard a moment ago.
	ErrReplicaAlive = errs.ErrReplicaAlive
	// ErrMajority is returned for a change of the members that would leave no reachable
	// majority. Nothing was changed.
	ErrMajority = errs.ErrMajority
	// ErrUnfinished is returned when ctx ended before a change of the members was complete.
	// The same call continues it.
	ErrUnfinished = errs.ErrUnfinished
	// ErrClosed is returned after Node.Close or Node.Shutdown.
	ErrClosed = errs.ErrClosed
	// ErrRemoved is returned when this replica was removed from the cluster. Its process
	// has lost its locks, and its replica id can never be used again.
	ErrRemoved = errs.ErrRemoved
)

// Mistakes: a retry cannot succeed.
var (
	// ErrInvalid is returned for an invalid argument or option of a call. The error is an
	// *InvalidError, which has the argument, its value and the rule.
	ErrInvalid = errs.ErrInvalid
	// ErrNotReplica is returned by a client, a node of package remote, for what only a replica can do: the calls of
	// Admin that change members or leaders, write a backup, or end what belongs to others.
	ErrNotReplica = errs.ErrNotReplica
	// ErrDenied is returned to a client, a node of package remote, for what the application at the other end does not
	// allow it. The error has the reason that the application gave.
	ErrDenied = errs.ErrDenied
	// ErrTakenOver is returned by a client, a node of package remote, once another process has begun with its identity.
	ErrTakenOver = errs.ErrTakenOver
	// ErrNotMember is returned for a replica id that is not in the cluster, or that has no
	// vote where one is needed.
	ErrNotMember = errs.ErrNotMember
	// ErrMember is returned for a replica that cannot be added: its id is 0 or belongs to a
	// member with another address; its address is invalid or belongs to another member; or
	// it has a vote already and so cannot replace a dead replica.
	ErrMember = errs.ErrMember
	// ErrUsedReplica is returned for a replica id that was removed. It matches ErrMember.
	ErrUsedReplica = errs.ErrUsedReplica
	// ErrLastVoter is returned for the removal of the last replica with a vote.
	ErrLastVoter = errs.ErrLastVoter
	// ErrOptions is returned by Open for invalid options. The error lists every fault, not
	// just the first.
	ErrOptions = errs.ErrOptions
	// ErrDirectory is returned by Open when Dir belongs to another replica,
	// cluster or host, is in use, or holds damaged data.
	ErrDirectory = errs.ErrDirectory
	// ErrWiped is returned when this replica's directory is new although its peers have
	// seen the replica before. Votes and acknowledged entries are lost with a wiped
	// directory. A replica that forgot them could help to grant one lock twice, so its
	// peers refuse it.
	ErrWiped = errs.ErrWiped
	// ErrMembers is returned when the initial members disagree on the ids in
	// Options.Members, or when these differ from the ones the directory was bootstrapped with. It is also returned
	// when a new initial member finds a running cluster at one of their addresses: the
	// cluster was bootstrapped already.
	ErrMembers = errs.ErrMembers
	// ErrBackup is returned for a file that is no backup, or a truncated or damaged one,
	// and for a backup that cannot be restored into this cluster.
	ErrBackup = errs.ErrBackup
	// ErrGroups is returned when Options.Groups differs from the number of Raft groups that
	// the cluster was bootstrapped with, and for a group that does not exist.
	ErrGroups = errs.ErrGroups
	// ErrFormat is returned when the log, a snapshot or a backup has a format that this
	// version does not know: a newer version wrote it, or it is damaged.
	ErrFormat = errs.ErrFormat
)

// Retryable reports whether the call that returned err may succeed if it is repeated with
// the same arguments, on the same node. It is for loops that retry an acquire, a claim of a
// tick or a change of the members.
//
// It returns true for
//
//   - passing conditions: ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
//     ErrTransfer, ErrReplicaAlive, ErrMajority, ErrUnfinished and ErrTickAhead. A
//     *QuotaError says how long to wait;
//   - a lost hold or session: ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired and
//     ErrSessionClosed. Node's own methods continue on a new session, but a *Session that
//     has ended stays ended. This includes a Do whose function returned context.Canceled
//     because of the loss, unless the caller's ctx was canceled too;
//   - a passed deadline: retry with a ctx that has a later one.
//
// It returns false for everything else: nil, a closed or removed node, although that ends
// sessions too, a canceled ctx, an error of the caller's own function, and mistakes such as
// a name that the program uses in two modes (ErrMode), too many jobs (ErrTooManyJobs) or an
// unusable directory.
//
// After an error that matches ErrNoQuorum or a ctx error it is unknown whether the call
// took effect: see ErrNoQuorum. Wait between retries, with jitter.
func Retryable(err error) bool { return errs.Retryable(err) }

// An InvalidError says which argument or option is invalid, and why. It matches ErrInvalid
// with errors.Is, and any *InvalidError with the same What.
//
// See [locktype.InvalidError] for its fields.
type InvalidError = locktype.InvalidError

// A NoQuorumError says who was missing when a majority did not answer. It matches ErrNoQuorum.
//
// See [locktype.NoQuorumError] for its fields.
type NoQuorumError = locktype.NoQuorumError

// A LostError says which hold was lost, when and why. It matches ErrLost with errors.Is,
// and its cause:
//
//   - ErrSessionExpired, and ErrNoQuorum too if the session could not be renewed for so
//     long that this process no longer trusts it. For a lock of the fast tier, the one
//     replica that granted it is the quorum, and the error says if that cannot be reached;
//   - ErrSessionClosed, ErrMaxHold or ErrRevoked;
//   - ErrClosed after the node was closed, or the error that stopped it, such as
//     ErrRemoved.
//
// See [locktype.LostError] for its fields.
type LostError = locktype.LostError

// A RevokedError says who forced a hold or a session to end, and why. It matches
// ErrRevoked.
//
// See [locktype.RevokedError] for its fields.
type RevokedError = locktype.RevokedError

// A HeldError says who holds a lock that was not granted. It matches ErrHeld with
// errors.Is, and ctx's error too if ctx ended the wait.
//
// See [locktype.HeldError] for its fields.
type HeldError = locktype.HeldError

// A ModeError says in which mode a name is in use. It matches ErrMode.
//
// See [locktype.ModeError] for its fields.
type ModeError = locktype.ModeError

// A QuotaError says which of Options.Quotas an acquire would exceed. It matches ErrQuota.
//
// See [locktype.QuotaError] for its fields.
type QuotaError = locktype.QuotaError

// A TickError says which time could not be claimed because a clock is wrong: this
// process's, or that of the process that claimed the last tick. It matches ErrTickAhead.
//
// See [locktype.TickError] for its fields.
type TickError = locktype.TickError
