package quorumlock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Hold is a granted lock, until it is released or lost. It is safe for concurrent use.
//
// A hold by itself does not protect a store: a process can be stopped between its last
// check of Err and its write, for longer than its lease. Pass Token to the store with each
// write, and let the store refuse an older one; see package fencing.
type Hold struct{ claim }

// Name returns the name of the lock.
func (h *Hold) Name() string { return h.name }

// Token returns the fencing token, which is larger than that of every earlier hold of this
// name. Readers that overlap have the same one. For a hold on several names it is the
// largest of their tokens, which is valid for each of them; see TokenFor. If those names
// are in different groups (Options.Groups) no token is valid for all, and Token returns
// zero, which every guard of package fencing refuses.
func (h *Hold) Token() fencing.Token { return h.token }

// Session returns the session that the hold belongs to. For a lock of the fast tier it is one
// in the lock's slot, with an id of its own. What is acquired through that one belongs to the
// session, or the node, that was asked for the lock.
func (h *Hold) Session() *Session { return h.session.Session }

// Done returns a channel that is closed when the hold is released or lost. If the process
// was stopped, the channel is closed soon after it resumes; Err reports the loss
// immediately.
func (h *Hold) Done() <-chan struct{} {
	n := h.session.n
	n.mu.Lock()
	defer n.mu.Unlock()
	a := h.aside()
	if a.done == nil {
		a.done = make(chan struct{})
		if h.over() != nil {
			close(a.done)
		}
	}
	return a.done
}

// Err returns nil while the lock is held. After a loss it returns a *LostError, which
// matches ErrLost and its cause; after Release it returns ErrNotHeld. It checks the clock
// itself, so it is right in a process that has just woken from a long stop, before any
// timer has run. It needs no network.
func (h *Hold) Err() error {
	if h.state() == claimGranted && h.session.alive() && !h.overdue() {
		return nil
	}
	n := h.session.n
	n.mu.Lock()
	defer n.mu.Unlock()
	n.distrustLocked(h.session.Session)
	if h.overdue() {
		h.loseLocked(ErrMaxHold)
	}
	return h.over()
}

// Remaining returns for how long the lock is certainly held even if the cluster is not
// heard again: 0 once it is not held. While renewals succeed it stays well above 0.
func (h *Hold) Remaining() time.Duration {
	if h.Err() != nil {
		return 0
	}
	left := h.session.remaining()
	if m := h.more.Load(); m != nil && m.until != 0 {
		left = min(left, m.until-h.session.n.trust())
	}
	return max(left, 0)
}

// Context returns a copy of parent that ends when the hold does. context.Cause then returns
// a *LostError, or ErrNotHeld after Release. Its Err checks the clock as Hold.Err does, so
// it is right before Done is closed. Call cancel when the context is no longer needed. With
// a nil parent the copy has ended, with a cause matching ErrInvalid.
func (h *Hold) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		ended, end := context.WithCancelCause(context.Background())
		end(errNil("ctx"))
		return ended, func() {}
	}
	inner, end := context.WithCancelCause(parent)
	hc := &holdContext{Context: inner, h: h, end: end}
	if err := h.follows(hc); err != nil {
		end(err)
		return hc, func() {}
	}
	return hc, func() {
		n := h.session.n
		n.mu.Lock()
		delete(h.asides.contexts, hc)
		n.mu.Unlock()
		end(context.Canceled)
	}
}

// follows has a context end with the hold, or returns why that is over.
func (h *Hold) follows(hc *holdContext) error {
	n := h.session.n
	n.mu.Lock()
	defer n.mu.Unlock()
	a := h.aside()
	if err := h.over(); err != nil {
		return err
	}
	if a.contexts == nil {
		a.contexts = make(map[*holdContext]struct{})
	}
	a.contexts[hc] = struct{}{}
	return nil
}

// Validate asks the cluster whether the lock is held by this hold, and returns nil if it
// was at some moment during the call. Otherwise it returns the error of Err, or an error
// matching ctx's error if ctx ended first: see ErrNoQuorum.
func (h *Hold) Validate(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	if h.parts() != nil {
		return h.validateParts(ctx)
	}
	held, err := h.session.n.backend.Holds(ctx, h.ref())
	if err != nil {
		return err
	}
	if err := h.Err(); err != nil || held {
		return err
	}
	return ErrNotHeld
}

// Release releases the lock. The hold is over for this process at once, and Release returns
// when the cluster has freed the lock for the next waiter. It ends only this hold, never a
// newer one of the same name. It is idempotent: every call returns nil once the lock is
// free.
//
// If the lock lingers (Linger), Release returns at once, and this process keeps the lock.
//
// When ctx ends first, the release continues in the background, and the error matches ctx's
// error: see ErrNoQuorum. If ctx had ended before the call, Release still waits for up to
// an election timeout, so that a deferred Release after a cancellation works. If the hold
// was lost before, Release returns the *LostError.
func (h *Hold) Release(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if h.handBack() {
		return nil
	}
	n, g := h.session.n, h.session.g
	n.mu.Lock()
	g.pushes = true
	lost := h.releaseLocked()
	g.pushes = false
	next := g.nextPushLocked()
	if lost != nil {
		n.mu.Unlock()
		g.sendEntry(&next) // after MaxHold there is a release all the same
		return lost
	}
	freed := h.freedLocked()
	n.mu.Unlock()
	g.sendEntry(&next)
	if ctx.Err() == nil {
		return n.awaitFreed(ctx, h, freed)
	}
	bounded, cancel := n.clk.WithTimeout(context.WithoutCancel(ctx), n.ElectionTimeout)
	defer cancel()
	return replaceCtx(n.awaitFreed(bounded, h, freed), ctx.Err())
}

// releaseNoWait is Release without a wait for the cluster.
func (h *Hold) releaseNoWait() (lost error) {
	h.session.n.mu.Lock()
	defer h.session.n.mu.Unlock()
	return h.releaseLocked()
}

// awaitFreed waits until a hold is free. It does not wait for the node's end beside
// it: all callers would queue for that one channel. wake is called then.
func (n *holder) awaitFreed(ctx context.Context, h *Hold, freed chan struct{}) error {
	var alone bool
	if ctxDone := ctx.Done(); ctxDone == nil {
		_, alone = <-freed
	} else if alone = took(freed); !alone {
		select {
		case _, alone = <-freed:
		case <-ctxDone:
			return h.owe(ctx.Err())
		}
	}
	if alone {
		n.answers.Put(freed)
	}
	if n.ctx.Err() == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.state() == claimGone {
		return nil
	}
	return n.errLocked()
}

// took takes a token if there is one, as after an answer from this process. A select with more channels takes longer.
func took(c chan struct{}) (token bool) {
	select {
	case _, token = <-c:
	default:
	}
	return token
}

// owe notes that a release goes on although its call returns, and returns with what error.
func (h *Hold) owe(ctxErr error) error {
	parts := h.parts()
	if parts == nil {
		parts = []*Hold{h}
	}
	var groups []*group
	h.session.n.mu.Lock()
	for _, p := range parts {
		p.session.g.proposer.owe()
		groups = append(groups, p.session.g)
	}
	h.session.n.mu.Unlock()
	return noAnswer(ctxErr, groups)
}

// Names returns the names of the locks, in order.
func (h *Hold) Names() []string { return slices.Clone(h.names()) }

// TokenFor returns the fencing token for one of the hold's names, and zero for any other
// name.
func (h *Hold) TokenFor(name string) fencing.Token {
	if m := h.more.Load(); m != nil {
		if i, ok := slices.BinarySearch(m.names, name); ok {
			return m.tokens[i]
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
	n := h.session.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if m := h.more.Load(); m != nil {
		return m.mode
	}
	return queue.Exclusive
}

// Slots returns the permits of a counted lock that this hold has, in ascending order. No
// other holder has any of them, so each of N workers can own the shard with its slot's
// number. The tokens of a slot only grow, as those of a name do.
func (h *Hold) Slots() []int {
	if m := h.more.Load(); m != nil {
		return slices.Clone(m.slots)
	}
	return nil
}

// YieldRequests returns a channel on which the holder receives requests to give the lock
// up; see Admin.RequestYield. It holds the latest request, and the holder decides. A
// request can be lost if this replica falls so far behind that it receives a snapshot.
func (h *Hold) YieldRequests() <-chan YieldRequest {
	n := h.session.n
	n.mu.Lock()
	defer n.mu.Unlock()
	return h.moreLocked().requests()
}

// Downgrade turns an exclusive hold into a shared one, without releasing the lock in
// between. The hold keeps its token, and shared waiters are granted. There is no upgrade:
// two readers that both wait to write would wait for each other. Downgrade of a shared hold
// does nothing.
//
// It returns the *LostError if the hold was lost; ErrNotHeld after Release; an error
// matching ErrMode for counted locks and for several names; ErrBusy; or an error matching
// ctx's error if ctx ended first. It is then unknown whether the mode changes: see
// ErrNoQuorum.
func (h *Hold) Downgrade(ctx context.Context) error {
	return h.change(ctx, wire.Command{Op: wire.Downgrade, More: &wire.More{}})
}

// SetValue changes the value that the hold publishes: see Value. Errors are those of
// Downgrade, and ErrInvalid.
func (h *Hold) SetValue(ctx context.Context, value string) error {
	if !wire.ValidText(value, wire.MaxValue) {
		return invalidValue(value)
	}
	return h.change(ctx, wire.Command{Op: wire.Publish, More: &wire.More{Value: value}})
}

// HandOver gives an exclusive lock to a session that waits for it, ahead of earlier
// waiters. If the session does not wait for the lock, HandOver returns ErrNoWaiter, and the
// hold goes on. Otherwise the hold is over for this process at once, as after Release. If
// the session stops waiting at that very moment, the next waiter gets the lock, and
// HandOver returns ErrNoWaiter with the hold over, and its LockDelay applies as after a loss.
// Other errors are those of Release, and ErrMode for a hold that is not exclusive or has
// several names.
func (h *Hold) HandOver(ctx context.Context, to sessions.ID) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err // also where the cluster cannot be asked
	}
	n := h.session.n
	info, err := n.backend.Describe(ctx, h.name)
	if lost := h.Err(); lost != nil {
		return lost
	}
	if err != nil {
		return err
	}
	if len(h.names()) > 1 || h.Mode() != queue.Exclusive {
		return fmt.Errorf("hand over %q: %w", h.name, ErrMode)
	}
	if !slices.ContainsFunc(info.Waiters, func(w Waiter) bool { return w.Session == to }) {
		return fmt.Errorf("hand over %q to %s: %w", h.name, to, ErrNoWaiter)
	}
	return h.giveTo(ctx, to)
}

// giveTo is HandOver to a session that waits.
func (h *Hold) giveTo(ctx context.Context, to sessions.ID) error {
	n, g := h.session.n, h.session.g
	n.mu.Lock()
	n.distrustLocked(h.session.Session)
	err := h.firmLocked()
	var x *pendingCall
	if err == nil {
		x, err = g.sayCallLocked(h.name, h.about(wire.Command{Op: wire.HandOver, More: &wire.More{Who: to}}))
	}
	if err == nil { // in the same moment, since whoever hears of it may close the session, which must not come first
		h.handOverLocked()
	}
	n.mu.Unlock()
	if err != nil {
		return err
	}
	r, err := g.hearAnswer(ctx, h.name, x)
	if err != nil {
		return err
	}
	return g.outcome(h.name, x.command, r.why)
}

// change asks for a change of the hold.
func (h *Hold) change(ctx context.Context, c wire.Command) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	if h.parts() != nil {
		return h.changeParts(ctx, c)
	}
	h.session.n.mu.Lock()
	err := h.firmLocked()
	h.session.n.mu.Unlock()
	if err != nil {
		return err
	}
	err = h.session.g.call(ctx, h.name, h.about(c))
	if lost := h.Err(); lost != nil {
		return lost
	}
	return err
}

// validateParts is Validate for a set.
func (h *Hold) validateParts(ctx context.Context) error {
	for _, p := range h.parts() {
		if err := p.Validate(ctx); err != nil {
			if over := h.Err(); over != nil {
				return over
			}
			return err
		}
	}
	return h.Err()
}

// changeParts is change for a set.
func (h *Hold) changeParts(ctx context.Context, c wire.Command) error {
	if c.Op != wire.Publish {
		return fmt.Errorf("%s %q: %w", c.Op, h.Names(), ErrMode)
	}
	for _, p := range h.parts() {
		each := c
		each.More = &wire.More{Value: strings.Clone(c.More.Value)}
		if err := p.change(ctx, each); err != nil {
			if over := h.Err(); over != nil {
				return over
			}
			return err
		}
	}
	return h.Err()
}

// A holdContext is a context whose Err does not wait for a timer.
type holdContext struct {
	context.Context
	h   *Hold
	end context.CancelCauseFunc
}

func (c *holdContext) Err() error {
	if c.Context.Err() == nil {
		if err := c.h.Err(); err != nil {
			go c.end(err) // which asks the parent, once the context has ended
			<-c.Done()
		}
	}
	return c.Context.Err()
}

// Upgrade always fails: with Err if the hold is over, and otherwise with ErrUpgrade, since two
// readers that both wait to write would deadlock.
//
// Deprecated: Release the hold, and acquire the lock exclusively.
func (h *Hold) Upgrade(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	return ErrUpgrade
}
