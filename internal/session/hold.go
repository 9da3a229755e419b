package session

import (
	"context"
	"fmt"
	"slices"
	"strings"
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

// A Hold is a claim that was granted. See quorumlock.Hold, which would show an exported field or an exported method of claim.
type Hold struct{ claim }

// Name implements quorumlock.Hold.Name.
func (h *Hold) Name() string { return h.name }

// Token implements quorumlock.Hold.Token.
func (h *Hold) Token() fencing.Token { return h.token }

// Session implements quorumlock.Hold.Session.
func (h *Hold) Session() *Session { return h.session.Session }

// Done implements quorumlock.Hold.Done.
func (h *Hold) Done() <-chan struct{} {
	hr := h.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	a := h.aside()
	if a.done == nil {
		a.done = make(chan struct{})
		if h.over() != nil {
			close(a.done)
		}
	}
	return a.done
}

// Err implements quorumlock.Hold.Err.
func (h *Hold) Err() error {
	if h.state() == claimGranted && h.session.alive() && !h.overdue() {
		return nil
	}
	hr := h.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.distrustLocked(h.session.Session)
	if h.overdue() {
		h.loseLocked(errs.ErrMaxHold)
	}
	return h.over()
}

// Remaining implements quorumlock.Hold.Remaining.
func (h *Hold) Remaining() time.Duration {
	if h.Err() != nil {
		return 0
	}
	left := h.session.remaining()
	if m := h.more.Load(); m != nil && m.until != 0 {
		left = min(left, m.until-h.session.holder.LeaseClock())
	}
	return max(left, 0)
}

// Context implements quorumlock.Hold.Context.
func (h *Hold) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		ended, end := context.WithCancelCause(context.Background())
		end(check.Nil("ctx"))
		return ended, func() {}
	}
	ctx, end := holdctx.With(parent, h)
	hc := &holdContext{end}
	if err := h.follows(hc); err != nil {
		end(err)
		return ctx, func() {}
	}
	return ctx, func() {
		hr := h.session.holder
		hr.Mu.Lock()
		delete(h.asides.contexts, hc)
		hr.Mu.Unlock()
		end(context.Canceled)
	}
}

// follows has a context end with the hold, or returns why that is over.
func (h *Hold) follows(hc *holdContext) error {
	hr := h.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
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

// Validate implements quorumlock.Hold.Validate.
func (h *Hold) Validate(ctx context.Context) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	if h.parts() != nil {
		return h.validateParts(ctx)
	}
	held, err := h.session.holder.backend.Holds(ctx, h.ref())
	if err != nil {
		return err
	}
	if err := h.Err(); err != nil || held {
		return err
	}
	return errs.ErrNotHeld
}

// Release implements quorumlock.Hold.Release.
func (h *Hold) Release(ctx context.Context) error {
	if ctx == nil {
		return check.Nil("ctx")
	}
	if h.handBack() {
		return nil
	}
	hr, g := h.session.holder, h.session.g
	hr.Mu.Lock()
	lost := h.addReleaseLocked()
	next := g.dispatchInlineLocked()
	if lost != nil {
		hr.Mu.Unlock()
		g.sendInline(&next) // after MaxHold there is a release all the same
		return lost
	}
	freed := h.freedLocked()
	hr.Mu.Unlock()
	g.sendInline(&next)
	if ctx.Err() == nil {
		return hr.awaitFreed(ctx, h, freed)
	}
	bounded, cancel := hr.Clock.WithTimeout(context.WithoutCancel(ctx), hr.ElectionTimeout)
	defer cancel()
	return errs.ReplaceContext(hr.awaitFreed(bounded, h, freed), ctx.Err())
}

// ReleaseNoWait is Release without a wait for the cluster.
func (h *Hold) ReleaseNoWait() (lost error) {
	h.session.holder.Mu.Lock()
	defer h.session.holder.Mu.Unlock()
	return h.releaseLocked()
}

// awaitFreed waits until a hold is free. It does not wait for the node's end beside
// it: all callers would queue for that one channel. wakeLocked is called then.
func (hr *Manager) awaitFreed(ctx context.Context, h *Hold, freed chan struct{}) error {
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
		hr.answers.Put(freed)
	}
	if hr.Ctx.Err() == nil {
		return nil
	}
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if h.state() == claimGone {
		return nil
	}
	return hr.ErrLocked()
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
	var groups []*Group
	h.session.holder.Mu.Lock()
	for _, p := range parts {
		p.session.g.proposer.owe()
		groups = append(groups, p.session.g)
	}
	h.session.holder.Mu.Unlock()
	return noAnswer(ctxErr, groups)
}

// Names implements quorumlock.Hold.Names.
func (h *Hold) Names() []string { return slices.Clone(h.names()) }

// TokenFor implements quorumlock.Hold.TokenFor.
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

// Mode implements quorumlock.Hold.Mode.
func (h *Hold) Mode() queue.Mode {
	hr := h.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if m := h.more.Load(); m != nil {
		return m.Mode
	}
	return queue.Exclusive
}

// Slots implements quorumlock.Hold.Slots.
func (h *Hold) Slots() []int {
	if m := h.more.Load(); m != nil {
		return slices.Clone(m.slots)
	}
	return nil
}

// YieldRequests implements quorumlock.Hold.YieldRequests.
func (h *Hold) YieldRequests() <-chan locktype.YieldRequest {
	hr := h.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return h.moreLocked().requests()
}

// Downgrade implements quorumlock.Hold.Downgrade.
func (h *Hold) Downgrade(ctx context.Context) error {
	return h.change(ctx, wire.Command{Op: wire.Downgrade, Extras: &wire.Extras{}})
}

// SetValue implements quorumlock.Hold.SetValue.
func (h *Hold) SetValue(ctx context.Context, value string) error {
	if !wire.ValidText(value, wire.MaxValue) {
		return check.InvalidValue(value)
	}
	return h.change(ctx, wire.Command{Op: wire.Publish, Extras: &wire.Extras{Value: value}})
}

// HandOver implements quorumlock.Hold.HandOver.
func (h *Hold) HandOver(ctx context.Context, to sessions.ID) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err // also where the cluster cannot be asked
	}
	hr := h.session.holder
	info, err := hr.backend.Describe(ctx, h.name)
	if lost := h.Err(); lost != nil {
		return lost
	}
	if err != nil {
		return err
	}
	if len(h.names()) > 1 || h.Mode() != queue.Exclusive {
		return fmt.Errorf("hand over %q: %w", h.name, errs.ErrMode)
	}
	if !slices.ContainsFunc(info.Waiters, func(w locktype.Waiter) bool { return w.Session == to }) {
		return fmt.Errorf("hand over %q to %s: %w", h.name, to, errs.ErrNoWaiter)
	}
	return holdctx.Outlast(ctx, errs.ErrNotHeld, func(ctx context.Context) error { return h.HandOverTo(ctx, to) })
}

// HandOverTo is HandOver to a session that waits.
func (h *Hold) HandOverTo(ctx context.Context, to sessions.ID) error {
	hr, g := h.session.holder, h.session.g
	hr.Mu.Lock()
	hr.distrustLocked(h.session.Session)
	err := h.firmLocked()
	var x *pendingCall
	if err == nil {
		x, err = g.sayCallLocked(h.name, h.about(wire.Command{Op: wire.HandOver, Extras: &wire.Extras{Target: to}}))
	}
	if err == nil { // in the same moment, since whoever hears of it may close the session, which must not come first
		h.handOverLocked()
	}
	hr.Mu.Unlock()
	if err != nil {
		return err
	}
	r, err := g.hearAnswer(ctx, h.name, x)
	if err != nil {
		return err
	}
	return g.outcome(h.name, x.command, r.Cause)
}

// change asks for a change of the hold.
func (h *Hold) change(ctx context.Context, c wire.Command) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	if h.parts() != nil {
		return h.changeParts(ctx, c)
	}
	h.session.holder.Mu.Lock()
	err := h.firmLocked()
	h.session.holder.Mu.Unlock()
	if err != nil {
		return err
	}
	err = h.session.g.Call(ctx, h.name, h.about(c))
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
		return fmt.Errorf("%s %q: %w", c.Op, h.Names(), errs.ErrMode)
	}
	for _, p := range h.parts() {
		each := c
		each.Extras = &wire.Extras{Value: strings.Clone(c.Extras.Value)}
		if err := p.change(ctx, each); err != nil {
			if over := h.Err(); over != nil {
				return over
			}
			return err
		}
	}
	return h.Err()
}

// A holdContext stands for a context that is to end with the hold.
type holdContext struct{ end context.CancelCauseFunc }
