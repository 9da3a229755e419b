package quorumlock

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// A Node is this process's replica of the cluster, and the way to its locks. It is safe for
// concurrent use. Open starts it; Shutdown or Close ends it.
type Node node.Node

func (n *Node) impl() *node.Node { return (*node.Node)(n) }

// Open starts this replica and returns at once. Calls on the node wait until the cluster
// has a majority; Ready waits for that alone.
//
// Open returns an error matching ErrOptions, listing every fault, before it touches
// anything; ErrDirectory, ErrMembers, ErrGroups, ErrWiped or ErrRemoved if Dir does not fit
// this replica; ErrBackup, ErrFormat or the file system's error if Restore cannot be read;
// or the network's error if Listen cannot be bound. With Peers, an empty directory gets its
// replica id after Open has returned, and Ready reports what fails from then on.
func Open(opts Options) (*Node, error) {
	opts, err := opts.complete()
	if err != nil {
		return nil, err
	}
	n, err := node.OpenReplica(opts.nodeConfig(), opts.replicaConfig(), opts.overrides.OpenEngine)
	return (*Node)(n), err
}

// Ready waits until this replica can lock: a majority answers, the locks of the process's
// former incarnation are free, and a backup (Options.Restore) is restored. With
// Options.Peers it also waits until this replica votes. It returns an
// error matching ctx's error if ctx ends first (see ErrNoQuorum), or the reason why this
// node will never be ready: ErrWiped, ErrMembers, ErrGroups, ErrRemoved, ErrFormat,
// ErrBackup or ErrClosed.
func (n *Node) Ready(ctx context.Context) error { return n.impl().Role().Ready(ctx) }

// Acquire takes the lock of a name, and waits in arrival order until it is free. The hold
// belongs to the node's own session.
//
// Locks are not reentrant. A caller that holds the lock and acquires it again waits for
// itself until ctx ends.
//
// When ctx ends first, the call leaves nothing behind. The error matches ctx's error, and
// ErrHeld if the call waited in the queue: it is then a *HeldError, which names the
// holders. Otherwise see ErrNoQuorum. If the lock was granted at that very moment, Acquire
// returns the hold. Other errors match ErrInvalid, ErrMode, ErrPermits, ErrQueueFull,
// ErrBusy, ErrQuota, ErrSessionExpired, ErrRevoked or ErrClosed.
func (n *Node) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return n.acquire(ctx, []string{name}, true, opts)
}

// TryAcquire takes the lock of a name if it is free and nobody waits for it. Otherwise it
// returns a *HeldError, which matches ErrHeld. It waits only for the cluster's answer. For
// ctx and other errors see Acquire.
//
// If another process keeps the lock (Linger), only that process knows whether it is idle, and
// TryAcquire waits for its answer. If the process has died, TryAcquire waits until its lease
// ends, for up to the TTL. Give ctx a deadline.
func (n *Node) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return n.acquire(ctx, []string{name}, false, opts)
}

// Do runs fn while it holds the lock of a name, and releases the lock when fn returns or
// panics. It waits for the lock as Acquire does, with the same errors. The context given to
// fn ends when the lock is lost. The token is for the stores that fn writes to.
//
// Do returns fn's error. If the lock was lost before fn returned, the error matches ErrLost
// too, even when fn returned nil: its last steps may have run without the lock. Retryable
// is then true even if fn returned the error of its context, unless ctx was canceled or the
// node has ended. With a nil fn, Do returns an error matching ErrInvalid and does not ask for
// the lock. A release that could not be confirmed is not an error: it continues in the background.
func (n *Node) Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error, opts ...AcquireOption) (err error) {
	if fn == nil {
		return check.Nil("fn")
	}
	h, err := n.Acquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	holdCtx, cancel := h.Context(ctx)
	defer func() {
		lossErr := h.Err()
		cancel()
		_ = h.Release(ctx)
		if lossErr != nil {
			err = holdctx.JoinLoss(ctx, err, lossErr)
		}
	}()
	return fn(holdCtx, h.Token())
}

// AcquireAll takes the locks of several names at once, at most MaxNames, in any order. It
// does not keep names. Several names can only be held exclusively: Shared and Limit are
// refused with ErrMode. The other options apply to each name. A single name is taken as by
// Acquire.
//
// The call joins the wait queues of all names in one step, and is granted all of them
// together when it is first in every queue. So callers with overlapping sets cannot
// deadlock. The one hold has a token for each name, and releases them together. Errors are
// those of Acquire, and ErrInvalid if there is no name, one is given twice, or there are
// more than MaxNames.
//
// Names in different groups (Options.Groups) are taken group by group, always in the same
// order. That cannot deadlock either, but the first names are held while the call waits for
// the rest. The result is one hold, which is lost as a whole. If some names are lost before
// all are granted, the others are released and the error matches ErrLost. MaxHold and
// MinHold run from the grant in each group. A LockDelay applies to the lost names, not to
// those released with them.
func (n *Node) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return n.acquire(ctx, names, true, opts)
}

// TryAcquireAll takes the locks of several names if all of them are free, and otherwise
// none. Names in different groups are taken group by group, and released if a later one is
// not free. See AcquireAll and TryAcquire.
func (n *Node) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return n.acquire(ctx, names, false, opts)
}

// acquire checks the arguments of an acquire, and runs it for the node's default session.
func (n *Node) acquire(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := n.impl().Manager().CheckAcquire(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	return asHold(n.impl().Route(ctx, nil, r, wait))
}

// OpenSession opens a session. When ctx ends first, it leaves no session behind, and
// returns an error matching ctx's error: see ErrNoQuorum. Other errors match ErrOptions for
// a TTL or owner outside their limits, ErrBusy or ErrClosed.
func (n *Node) OpenSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	s, err := n.impl().Manager().OpenSession(ctx, opts...)
	return (*Session)(s), err
}

// ClaimTick claims a tick of a job. For each job and tick it returns true to exactly one
// call in the whole cluster, ever. Ticks are numbers that grow: claiming one claims all
// earlier ones too. No clock and no lease is involved, so neither differences between
// clocks, short jobs nor late callers matter. To claim a time, use ClaimTime, which detects
// a wrong clock: a tick that is far too large blocks all later ones (see Admin.ForgetJob).
//
// A tick runs at most once: if the caller that claimed it dies, it does not run. After an
// error matching ctx's error or ErrNoQuorum, the tick may be claimed although no caller was
// told. A client returns ErrNoQuorum before ctx ends if the answer was lost in a long outage,
// or if another cluster has replaced its own. Other errors match ErrInvalid, ErrTooManyJobs,
// ErrBusy and ErrClosed.
func (n *Node) ClaimTick(ctx context.Context, job string, tick int64) (bool, error) {
	won, _, err := n.impl().Manager().ClaimTick(ctx, job, tick)
	return won, err
}

// ClaimTime claims the run of a job that is planned for a time. planned is the time that the
// schedule names, the same on every replica. Never pass time.Now() itself: every later
// caller would claim a run of its own.
//
// ClaimTime is ClaimTick with the Unix time in milliseconds, with the same promise and
// errors. It also returns a *TickError, which matches ErrTickAhead, if a clock is wrong: if
// planned is more than MaxTickAhead after this process's wall clock, in which case nothing
// is claimed, or if the last claimed time is. In the second case every claim would fail
// until that time. Correct the clock, then call Admin.ForgetJob.
func (n *Node) ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error) {
	if planned.IsZero() {
		return false, check.Invalid("planned", "the zero time", "must be the planned time of the run")
	}
	now := n.impl().Manager().Clock.Now()
	if planned.Sub(now) > limits.MaxTickAhead {
		return false, &TickError{Job: job, Planned: planned, Now: now}
	}
	won, last, err := n.impl().Manager().ClaimTick(ctx, job, planned.UnixMilli())
	if err != nil || won {
		return won, err
	}
	now = n.impl().Manager().Clock.Now() // others may have claimed later runs while this claim waited
	if time.UnixMilli(last.Tick).Sub(now) > limits.MaxTickAhead {
		return false, &TickError{Job: job, Planned: planned, Now: now, Last: last}
	}
	return false, nil
}

// Status returns what this replica knows. It asks no other replica and does not block, so
// it may be out of date.
func (n *Node) Status() Status { return n.impl().Status() }

// Stats returns the counters of this replica. The first call starts the counting, and
// returns zeros. Until then nothing is counted, at no cost. A call holds the node's mutex
// while it copies some three thousand bytes.
func (n *Node) Stats() Stats { return n.impl().Stats() }

// Admin returns the handle for administering the cluster, for operators and their tools.
func (n *Node) Admin() *Admin { return &Admin{n} }

// Resumed returns the holds that a client with an identity (see remote.Options) has taken over from its former process. They
// belong to the same sessions and have new tokens, so that stores refuse what the former process still writes. It
// includes locks that were granted when the process ended and that no call returned. Not among them are those with a MaxHold,
// of which nobody knows how much is left: they are released.
func (n *Node) Resumed() []*Hold {
	var holds []*Hold
	if c, ok := n.impl().Client(); ok {
		for _, h := range c.Manager.Resumed() {
			holds = append(holds, (*Hold)(h))
		}
	}
	return holds
}

// Detach ends a client that has an identity (see remote.Options), and leaves its sessions and locks in the
// cluster for the next process that connects with the identity. That process has them at once if it connects
// within three quarters of their TTL. Fast locks cannot be resumed, so Detach first releases them as Shutdown does.
// Then all holds are over for this process, and waits end.
//
// If ctx ends first, the error matches ctx's error. The next process then has to wait until this one cannot
// rely on the locks any more, as after a crash. The node is closed in any case.
func (n *Node) Detach(ctx context.Context) error {
	if ctx == nil {
		return check.Nil("ctx")
	}
	return holdctx.Outlast(ctx, ErrClosed, func(ctx context.Context) error {
		c, ok := n.impl().Client()
		if !ok || !c.Resumable() {
			return fmt.Errorf("%w: Detach is for clients with an identity", ErrOptions)
		}
		return c.Detach(ctx)
	})
}

// Shutdown ends the node cleanly. It closes every session, so that the next waiters get
// their locks at once, hands over its slots of the fast tier and its leadership, tells the
// other replicas that this one stops, and then calls Close. If ctx ends before the cluster
// has confirmed the end of the sessions, in both tiers, the node is closed all the same, and
// the error matches ctx's error (see ErrNoQuorum): the locks are then free within the TTL.
// ctx may be the context of a hold of this node: the end of that hold does not cut Shutdown
// short.
//
// While a majority remains, Shutdown costs no other process a lock, or else it returns an
// error. If it holds a fast lock whose owner has died, it waits until that owner has expired,
// about five election timeouts.
//
// Shutdown does not wait for the impossible, and returns no error for it: when too many
// replicas are down or have shut down for a majority, or when no majority was heard for the
// TTL, after which the locks are free anyway. So all replicas can be stopped at the same
// time. Their locks are free once they run again, at the latest after the TTL. A client cannot
// tell stopped replicas from a partition, so it waits for the TTL or for ctx.
//
// A disk that hangs does not keep Shutdown from returning when ctx ends. The error then
// matches ctx's error, and the replica is still stopping in the background: its holds are
// lost, its calls return ErrClosed and its port is closed, but its directory stays locked.
// Call Close to wait for the end. After ctx has ended, Shutdown waits for a stop that is
// not known to hang for at most a second.
func (n *Node) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return check.Nil("ctx")
	}
	return holdctx.Outlast(ctx, ErrClosed, n.impl().Role().Shutdown)
}

// Close stops the node at once. Its holds are lost, its calls return ErrClosed, and no
// goroutine of it is left when Close returns. The cluster is not told: the locks are free
// within the TTL, or when this replica starts again. Shutdown frees them at once. Close is
// idempotent, and every call waits for the end. The node's callbacks may call it. It does
// not wait for them, except for the Logger's handler, for at most a second. It does wait
// for a write to the disk, however long that hangs.
func (n *Node) Close() error { return n.impl().Manager().Close() }
