package quorumlock

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
)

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
	return n.onOwnSession(ctx, []string{name}, true, opts)
}

// TryAcquire takes the lock of a name if it is free and nobody waits for it. Otherwise it
// returns a *HeldError, which matches ErrHeld. It waits only for the cluster's answer. For
// ctx and other errors see Acquire.
//
// If another process keeps the lock (Linger), only that process knows whether it is idle, and
// TryAcquire waits for its answer. If the process has died, TryAcquire waits until its lease
// ends, for up to the TTL. Give ctx a deadline.
func (n *Node) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return n.onOwnSession(ctx, []string{name}, false, opts)
}

// Do runs fn while it holds the lock of a name, and releases the lock when fn returns or
// panics. It waits for the lock as Acquire does, with the same errors. The context given to
// fn ends when the lock is lost. The token is for the stores that fn writes to.
//
// Do returns fn's error. If the lock was lost before fn returned, the error matches ErrLost
// too, even when fn returned nil: its last steps may have run without the lock. With a nil
// fn, Do returns an error matching ErrInvalid and does not ask for the lock. A release that
// could not be confirmed is not an error: it continues in the background.
func (n *Node) Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error, opts ...AcquireOption) (err error) {
	if fn == nil {
		return errNil("fn")
	}
	h, err := n.Acquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	held, cancel := h.Context(ctx)
	defer func() {
		lost := h.Err()
		cancel()
		_ = h.Release(ctx)
		if lost != nil {
			err = errors.Join(err, lost)
		}
	}()
	return fn(held, h.Token())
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
	return n.onOwnSession(ctx, names, true, opts)
}

// TryAcquireAll takes the locks of several names if all of them are free, and otherwise
// none. Names in different groups are taken group by group, and released if a later one is
// not free. See AcquireAll and TryAcquire.
func (n *Node) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return n.onOwnSession(ctx, names, false, opts)
}

func (n *Node) onOwnSession(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := n.holder.checkRequest(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	return n.route(ctx, nil, r, wait)
}

// An acquireTracer is quorumlock.Tracer with the types of this package.
type acquireTracer interface {
	acquireStart(ctx context.Context, names []string, mode queue.Mode, try bool) context.Context
	acquireEnd(ctx context.Context, h *Hold, queued bool, err error)
}

// route implements holder.Router. It tells the tracer, if there is one.
func (n *Node) route(ctx context.Context, s *Session, r request, wait bool) (*Hold, error) {
	if n.tracer == nil {
		h, _, err := n.acquire(ctx, s, r, wait)
		return h, err
	}
	names := r.names
	if names == nil {
		names = []string{r.name}
	}
	if own := n.tracer.acquireStart(ctx, names, r.options.mode, !wait); own != nil {
		ctx = own
	}
	h, queued, err := n.acquire(ctx, s, r, wait)
	n.tracer.acquireEnd(ctx, h, queued, err)
	return h, err
}

func (n *Node) acquire(ctx context.Context, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	if r.isFast() {
		return n.tier.acquire(ctx, s, r, wait)
	}
	return n.holder.acquire(ctx, s, r, wait)
}

// ClaimTick claims a tick of a job. For each job and tick it returns true to exactly one
// call in the whole cluster, ever. Ticks are numbers that grow: claiming one claims all
// earlier ones too. No clock and no lease is involved, so neither differences between
// clocks, short jobs nor late callers matter. To claim a time, use ClaimTime, which detects
// a wrong clock: a tick that is far too large blocks all later ones (see Admin.ForgetJob).
//
// A tick runs at most once: if the caller that claimed it dies, it does not run. After an
// error matching ctx's error (see ErrNoQuorum), the tick may be claimed although no caller
// was told. Other errors match ErrInvalid, ErrTooManyJobs, ErrBusy and ErrClosed.
func (n *Node) ClaimTick(ctx context.Context, job string, tick int64) (bool, error) {
	won, _, err := n.holder.claimTick(ctx, job, tick)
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
		return false, newInvalid("planned", "the zero time", "must be the planned time of the run")
	}
	now := n.holder.clk.Now()
	if planned.Sub(now) > maxTickAhead {
		return false, &TickError{Job: job, Planned: planned, Now: now}
	}
	won, last, err := n.holder.claimTick(ctx, job, planned.UnixMilli())
	if err != nil || won {
		return won, err
	}
	if time.UnixMilli(last.Tick).Sub(now) > maxTickAhead {
		return false, &TickError{Job: job, Planned: planned, Now: now, Last: last}
	}
	return false, nil
}
