package session

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Hold is a granted lock request. The public quorumlock.Hold is a defined type based on this one, and documents its
// methods in full. A defined type does not get the methods declared here, but it does get the fields and the promoted
// methods. So Hold must have no exported field, and lockRequest no exported method.
type Hold struct{ lockRequest }

// Name returns the name of the lock, or the first of several.
func (h *Hold) Name() string { return h.name }

// Token returns the fencing token of the grant. It is 0 if the hold's names span several Raft groups: see TokenFor.
// Such a hold is called a lock set, and consists of one inner hold, or part, per group.
func (h *Hold) Token() fencing.Token { return h.token }

// Session returns the session that owns the hold.
func (h *Hold) Session() *Session { return h.session.Session }

// Done returns a channel that is closed when the hold is released or lost.
func (h *Hold) Done() <-chan struct{} {
	m := h.session.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	e := h.ensureNotifier()
	if e.done == nil {
		e.done = make(chan struct{})
		if h.recordedEndErr() != nil {
			close(e.done)
		}
	}
	return e.done
}

// Err returns nil while the lock is held, and otherwise the reason why it is not. It checks the clock itself, since
// timers may fire late.
func (h *Hold) Err() error {
	if h.state() == requestGranted && h.session.leaseValid() && !h.maxHoldExpired() {
		return nil
	}
	m := h.session.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.maybeExpireLocked(h.session.Session)
	if h.maxHoldExpired() {
		h.markLostLocked(errs.ErrMaxHold)
	}
	return h.recordedEndErr()
}

// Remaining returns how long the hold stays valid without another renewal.
func (h *Hold) Remaining() time.Duration {
	// Read the lease first. Afterwards it may count from a renewal that followed the hold's revocation.
	expiry := time.Duration(h.session.leaseExpiry.Load())
	if h.Err() != nil {
		return 0
	}
	now := h.session.manager.LeaseClock()
	left := expiry - now
	if d := h.details.Load(); d != nil && d.maxHoldDeadline != 0 {
		left = min(left, d.maxHoldDeadline-now)
	}
	return max(left, 0)
}

// Context returns a child of parent that is canceled when the hold ends.
func (h *Hold) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		ended, end := context.WithCancelCause(context.Background())
		end(check.NilError("ctx")) // the cause says that ctx must not be nil
		return ended, func() {}
	}
	ctx, end := holdctx.With(parent, h)
	canceler := new(end) // unlike a function, a pointer can be a map key
	if err := h.registerContext(canceler); err != nil {
		end(err)
		return ctx, func() {}
	}
	return ctx, func() {
		m := h.session.manager
		m.Mu.Lock()
		delete(h.notifier.contexts, canceler)
		h.endUseIfIdleLocked()
		m.Mu.Unlock()
		end(context.Canceled)
	}
}

// registerContext arranges for canceler to cancel its context when the hold ends. If the hold has already ended,
// registerContext returns the reason.
func (h *Hold) registerContext(canceler *context.CancelCauseFunc) error {
	m := h.session.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	e := h.ensureNotifier()
	if err := h.recordedEndErr(); err != nil {
		return err
	}
	if e.contexts == nil {
		e.contexts = make(map[*context.CancelCauseFunc]struct{})
	}
	e.contexts[canceler] = struct{}{}
	return nil
}

// Validate checks with a linearizable read that the lock is still held.
func (h *Hold) Validate(ctx context.Context) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	if h.lockSetParts() != nil {
		return h.forEachPart(func(p *Hold) error { return p.Validate(ctx) })
	}
	held, err := h.session.manager.backend.Holds(ctx, h.ref())
	if err != nil {
		return err
	}
	if err := h.Err(); err != nil || held {
		return err
	}
	return errs.ErrNotHeld
}

// Release releases the lock and waits until the cluster has freed it. If ctx has already ended, it waits for at most an
// election timeout.
func (h *Hold) Release(ctx context.Context) error {
	if ctx == nil {
		return check.NilError("ctx")
	}
	if h.releaseToCache() { // with the Linger option, the lock stays cached in this process
		return nil
	}
	m, g := h.session.manager, h.session.group
	m.Mu.Lock()
	lost := h.releaseWithoutSendingLocked()
	unsent := g.prepareSendLocked() // a batch for this goroutine to send after Unlock, or empty
	if lost != nil {
		m.Mu.Unlock()
		g.sendInline(&unsent) // a hold lost to MaxHold still sends a release
		return lost
	}
	freed := h.freedChanLocked()
	m.Mu.Unlock()
	g.sendInline(&unsent)
	if ctx.Err() == nil {
		return m.awaitFreed(ctx, h, freed)
	}
	bounded, cancel := m.Clock.WithTimeout(context.WithoutCancel(ctx), m.ElectionTimeout)
	defer cancel()
	return errs.ReplaceContextError(m.awaitFreed(bounded, h, freed), ctx.Err()) // report ctx's error in place of bounded's
}

// ReleaseNoWait is like Release, but does not wait for the cluster.
func (h *Hold) ReleaseNoWait() (lost error) {
	h.session.manager.Mu.Lock()
	defer h.session.manager.Mu.Unlock()
	return h.releaseLocked()
}

// awaitFreed waits until the cluster has freed the lock. It does not select on the node's context, since all callers
// would contend for that one channel. Instead, Manager.FailLocked signals freed when the node stops.
func (m *Manager) awaitFreed(ctx context.Context, h *Hold, freed chan struct{}) error {
	var pooled bool // freed was signaled, not closed, so it is a pooled channel
	if ctxDone := ctx.Done(); ctxDone == nil {
		_, pooled = <-freed
	} else if pooled = tryReceive(freed); !pooled {
		select {
		case _, pooled = <-freed:
		case <-ctxDone:
			return h.stopAwaitingRelease(ctx.Err())
		}
	}
	if pooled {
		m.wakePool.Put(freed)
	}
	if m.Ctx.Err() == nil {
		return nil
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if h.state() == requestDone {
		return nil
	}
	return m.ErrLocked() // why the node stopped
}

// tryReceive receives a signal from c if one is ready, which is common if this process itself serves the lock. A
// non-blocking receive is faster than a select on several channels.
func tryReceive(c chan struct{}) (received bool) {
	select {
	case _, received = <-c:
	default:
	}
	return received
}

// stopAwaitingRelease is called when the ctx of a Release ends, and returns the error for the caller. The release
// continues in the background, so later reads in this process are made to wait for it (see Group.Flush).
func (h *Hold) stopAwaitingRelease(ctxErr error) error {
	parts := h.lockSetParts()
	if parts == nil {
		parts = []*Hold{h}
	}
	var groups []*Group
	h.session.manager.Mu.Lock()
	for _, p := range parts {
		p.session.group.proposer.raiseFlushTarget()
		groups = append(groups, p.session.group)
	}
	h.session.manager.Mu.Unlock()
	return noResponseError(ctxErr, groups)
}

// Names returns the sorted names of all locks of the hold.
func (h *Hold) Names() []string { return slices.Clone(h.names()) }

// TokenFor returns the fencing token for one of the hold's names, or 0 for any other name.
func (h *Hold) TokenFor(name string) fencing.Token {
	if d := h.details.Load(); d != nil {
		if i, ok := slices.BinarySearch(d.names, name); ok {
			return d.tokens[i]
		}
		return 0
	}
	if name == h.name {
		return h.token
	}
	return 0
}

// Mode returns the mode in which the lock is held.
func (h *Hold) Mode() queue.Mode {
	m := h.session.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if d := h.details.Load(); d != nil {
		return d.Mode
	}
	return queue.Exclusive
}

// Slots returns the indexes of the permits held in a counted lock (semaphore). The public API calls a permit index a
// slot.
func (h *Hold) Slots() []int {
	if d := h.details.Load(); d != nil {
		return slices.Clone(d.permitIndexes)
	}
	return nil
}

// YieldRequests returns a channel that delivers the latest request to give up the lock.
func (h *Hold) YieldRequests() <-chan locktype.YieldRequest {
	m := h.session.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return h.ensureDetailsLocked().yieldChan()
}

// Downgrade turns an exclusive hold into a shared one.
func (h *Hold) Downgrade(ctx context.Context) error {
	return h.update(ctx, wire.Command{Op: wire.Downgrade, Extras: &wire.Extras{}})
}

// SetValue publishes a value with the hold.
func (h *Hold) SetValue(ctx context.Context, value string) error {
	if !wire.ValidText(value, wire.MaxValue) {
		return check.InvalidValue(value)
	}
	return h.update(ctx, wire.Command{Op: wire.Publish, Extras: &wire.Extras{Value: value}})
}

// HandOver releases the lock to a session that waits for it.
func (h *Hold) HandOver(ctx context.Context, to sessions.ID) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err // checked first, since the cluster may be unreachable
	}
	m := h.session.manager
	info, err := m.backend.Describe(ctx, h.name)
	if err := cmp.Or(h.Err(), err); err != nil {
		return err
	}
	if len(h.names()) > 1 || h.Mode() != queue.Exclusive {
		return fmt.Errorf("hand over %q: %w", h.name, errs.ErrMode)
	}
	if !slices.ContainsFunc(info.Waiters, func(w locktype.Waiter) bool { return w.Session == to }) {
		return fmt.Errorf("hand over %q to %s: %w", h.name, to, errs.ErrNoWaiter)
	}
	// ctx may be this hold's own context, which the handover cancels with cause ErrNotHeld. That must not abort the
	// call.
	return holdctx.IgnoreCause(ctx, errs.ErrNotHeld, func(ctx context.Context) error { return h.HandOverUnchecked(ctx, to) })
}

// HandOverUnchecked is like HandOver, but does not check that the target session is waiting.
func (h *Hold) HandOverUnchecked(ctx context.Context, to sessions.ID) error {
	m, g := h.session.manager, h.session.group
	m.Mu.Lock()
	m.maybeExpireLocked(h.session.Session)
	err := h.prepareUpdateLocked()
	var pc *pendingCall
	if err == nil {
		pc, err = g.enqueueCallLocked(h.name, h.fillCommand(wire.Command{Op: wire.HandOver, Extras: &wire.Extras{Target: to}}))
	}
	if err == nil { // before Unlock: whoever sees the hold end may close the session, and HandOver must be queued first
		h.handOverLocked()
	}
	m.Mu.Unlock()
	if err != nil {
		return err
	}
	r, err := g.awaitReply(ctx, h.name, pc)
	if err != nil {
		return err
	}
	return g.callError(h.name, pc.command, r.Cause)
}

// update proposes a command that modifies the hold, and waits for the result.
func (h *Hold) update(ctx context.Context, c wire.Command) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	if h.lockSetParts() != nil {
		if c.Op != wire.Publish {
			return fmt.Errorf("%s %q: %w", c.Op, h.Names(), errs.ErrMode)
		}
		return h.forEachPart(func(p *Hold) error { return p.SetValue(ctx, c.Extras.Value) })
	}
	h.session.manager.Mu.Lock()
	err := h.prepareUpdateLocked()
	h.session.manager.Mu.Unlock()
	if err != nil {
		return err
	}
	err = h.session.group.Call(ctx, h.name, h.fillCommand(c))
	return cmp.Or(h.Err(), err)
}

// forEachPart calls f for the parts of a lock set until it fails. The end of the set takes precedence over that error.
func (h *Hold) forEachPart(f func(*Hold) error) error {
	for _, p := range h.lockSetParts() {
		if err := f(p); err != nil {
			return cmp.Or(h.Err(), err)
		}
	}
	return h.Err()
}
