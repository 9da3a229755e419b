package quorumlock

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
)

// Refusals: the cluster answered no.
var (
	// ErrHeld is returned when the lock is held, also by the same session: at once by
	// TryAcquire, and by Acquire when ctx ends while it waits in the queue. The error is a *HeldError,
	// which names the holders.
	ErrHeld = errors.New("quorumlock: lock is held")
	// ErrQueueFull is returned when the wait queue has reached its limit (MaxQueue), or the
	// session its limit of waits (MaxWaits).
	ErrQueueFull = errors.New("quorumlock: wait queue is full")
	// ErrNotHeld is returned by Hold.Err after Release, and by calls about a hold, session
	// or job that does not exist.
	ErrNotHeld = errors.New("quorumlock: not held")
	// ErrMode is returned when the name is in use in another mode, or as a counted lock
	// with another limit. The error is a *ModeError, which names both.
	ErrMode = errors.New("quorumlock: in use in another mode")
	// ErrPermits is returned to a waiter that asked for more permits than the lock has
	// after Admin.Resize.
	ErrPermits = errors.New("quorumlock: the lock has too few permits")
	// ErrNoWaiter is returned by Hold.HandOver when the session does not wait for the lock.
	ErrNoWaiter = errors.New("quorumlock: no such waiter")
	// ErrTooManyJobs is returned by ClaimTick for a new job when the cluster already
	// remembers MaxJobs: see Admin.ForgetJob.
	ErrTooManyJobs = errors.New("quorumlock: too many jobs")
	// ErrTickAhead is returned by ClaimTime when the planned time, or the last claimed one,
	// is more than MaxTickAhead in the future. The error is a *TickError, which says which.
	ErrTickAhead = errors.New("quorumlock: tick is in the future")
)

// Losses: a hold or a session ended.
var (
	// ErrLost is returned when a hold ended although its holder did not release it. The
	// error is a *LostError, which has the cause.
	ErrLost = errors.New("quorumlock: lock lost")
	// ErrSessionExpired is returned when the session was not renewed in time: the cluster
	// ended it, or this process can no longer trust it.
	ErrSessionExpired = errors.New("quorumlock: session expired")
	// ErrSessionClosed is returned after Session.Close.
	ErrSessionClosed = errors.New("quorumlock: session closed")
	// ErrRevoked is returned when an operator forced the hold or the session to end. The
	// error is a *RevokedError, which says who did and why.
	ErrRevoked = errors.New("quorumlock: revoked")
	// ErrMaxHold is returned when the hold has reached its MaxHold.
	ErrMaxHold = errors.New("quorumlock: maximum hold time reached")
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
	ErrNoQuorum = errors.New("quorumlock: no quorum")
	// ErrBusy is returned at once when the node's send queue is full: one for acquires, one
	// for other calls. Calls whose ctx has ended do not count.
	ErrBusy = errors.New("quorumlock: busy")
	// ErrQuota is returned at once when an acquire would exceed one of Options.Quotas. The
	// error is a *QuotaError, which says which quota, and when to retry.
	ErrQuota = errors.New("quorumlock: quota exceeded")
	// ErrTransfer is returned when the chosen replica did not become leader in time.
	ErrTransfer = errors.New("quorumlock: leadership was not transferred")
	// ErrReplicaAlive is returned by ReplaceReplica when the replica to be replaced was
	// heard a moment ago.
	ErrReplicaAlive = errors.New("quorumlock: replica is alive")
	// ErrMajority is returned for a change of the members that would leave no reachable
	// majority. Nothing was changed.
	ErrMajority = errors.New("quorumlock: no majority would be left")
	// ErrUnfinished is returned when ctx ended before a change of the members was complete.
	// The same call continues it.
	ErrUnfinished = errors.New("quorumlock: membership change is not complete")
	// ErrClosed is returned after Node.Close or Node.Shutdown.
	ErrClosed = raft.ErrClosed
	// ErrRemoved is returned when this replica was removed from the cluster. Its process
	// has lost its locks, and its replica id can never be used again.
	ErrRemoved = raft.ErrRemoved
)

// Mistakes: a retry cannot succeed.
var (
	// ErrInvalid is returned for an invalid argument or option of a call. The error is an
	// *InvalidError, which has the argument, its value and the rule.
	ErrInvalid = errors.New("quorumlock: invalid argument")
	// ErrNotReplica is returned by a client, a node of package remote, for what only a replica can do: the calls of
	// Admin that change members or leaders, write a backup, or end what belongs to others.
	ErrNotReplica = errors.New("quorumlock: only a replica can do this")
	// ErrDenied is returned to a client, a node of package remote, for what the application at the other end does not
	// allow it. The error has the reason that the application gave.
	ErrDenied = errors.New("quorumlock: denied")
	// ErrTakenOver is returned by a client, a node of package remote, once another process has begun with its identity.
	ErrTakenOver = errors.New("quorumlock: another process has taken over this client's identity")
	// ErrNotMember is returned for a replica id that is not in the cluster, or that has no
	// vote where one is needed.
	ErrNotMember = errors.New("quorumlock: no such member")
	// ErrMember is returned for a replica that cannot be added: its id is 0 or belongs to a
	// member with another address; its address is invalid or belongs to another member; or
	// it has a vote already and so cannot replace a dead replica.
	ErrMember = replica.ErrMember
	// ErrUsedReplica is returned for a replica id that was removed. It matches ErrMember.
	ErrUsedReplica = fmt.Errorf("%w: its id was used before", ErrMember)
	// ErrLastVoter is returned for the removal of the last replica with a vote.
	ErrLastVoter = errors.New("quorumlock: last voting replica")
	// ErrOptions is returned by Open for invalid options. The error lists every fault, not
	// just the first.
	ErrOptions = replica.ErrOptions
	// ErrDirectory is returned by Open when Dir belongs to another replica,
	// cluster or host, is in use, or holds damaged data.
	ErrDirectory = replica.ErrDirectory
	// ErrWiped is returned when this replica's directory is new although its peers have
	// seen the replica before. Votes and acknowledged entries are lost with a wiped
	// directory. A replica that forgot them could help to grant one lock twice, so its
	// peers refuse it.
	ErrWiped = replica.ErrWiped
	// ErrMembers is returned when the initial members disagree on the ids in
	// Options.Members, or when these differ from the ones the directory was bootstrapped with. It is also returned
	// when a new initial member finds a running cluster at one of their addresses: the
	// cluster was bootstrapped already.
	ErrMembers = replica.ErrMembers
	// ErrBackup is returned for a file that is no backup, or a truncated or damaged one,
	// and for a backup that cannot be restored into this cluster.
	ErrBackup = errors.New("quorumlock: backup cannot be used")
	// ErrGroups is returned when Options.Groups differs from the number of Raft groups that
	// the cluster was bootstrapped with, and for a group that does not exist.
	ErrGroups = replica.ErrGroups
	// ErrFormat is returned when the log, a snapshot or a backup has a format that this
	// version does not know: a newer version wrote it, or it is damaged.
	ErrFormat = errors.New("quorumlock: unknown or damaged format")
)
