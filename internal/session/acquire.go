package session

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// Acquire implements quorumlock.Session.Acquire.
func (s *Session) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, []string{name}, true, opts)
}

// TryAcquire implements quorumlock.Session.TryAcquire.
func (s *Session) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, []string{name}, false, opts)
}

// AcquireAll implements quorumlock.Session.AcquireAll.
func (s *Session) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, names, true, opts)
}

// TryAcquireAll implements quorumlock.Session.TryAcquireAll.
func (s *Session) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, names, false, opts)
}

func (s *Session) ask(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := s.holder.CheckAcquire(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	return s.holder.router.Route(ctx, s, r, wait)
}

// Acquire takes what is asked for, for a session or, if that is nil, the node's own. It
// also tells whether a claim waited in the queue.
func (hr *Manager) Acquire(ctx context.Context, s *Session, r AcquireArgs, wait bool) (h *Hold, queued bool, err error) {
	if r.Options.Linger > 0 {
		if h := hr.fromMemory(ctx.Done(), s, &r); h != nil {
			return h, false, nil
		}
	}
	if s == nil {
		if s, err = hr.ownSession(ctx); err != nil {
			return nil, false, fmt.Errorf("acquire %s: %w", r.Quoted(), err)
		}
	}
	if len(r.Names) > 0 && len(hr.groups) > 1 {
		if byGroup := hr.split(r); len(byGroup) > 1 {
			byGroup[0].Ticket = r.Ticket
			return s.acquireSet(ctx, r, byGroup, wait)
		}
	}
	return s.AcquireIn(ctx, r, wait)
}

// AcquireIn claims what is asked for of one group and waits for the answer.
func (s *Session) AcquireIn(ctx context.Context, r AcquireArgs, wait bool) (h *Hold, queued bool, err error) {
	hr := s.holder
	if err := r.Ticket.AwaitEarlier(ctx); err != nil {
		return nil, false, hr.notAdmitted(&r, err)
	}
	h, answer, next, err := hr.beginClaim(s, r, wait)
	r.Ticket.MarkEnqueued()
	if err != nil {
		hr.answers.Put(answer) // nobody knows of it
		return nil, false, fmt.Errorf("acquire %s: %w", r.Quoted(), err)
	}
	h.session.g.sendInline(&next)
	if ctxDone := ctx.Done(); ctxDone == nil {
		<-answer
	} else if !took(answer) {
		select {
		case <-answer:
		case <-ctxDone:
			if h.abandon() {
				queued, err = hr.gaveUp(h, ctx.Err())
				return nil, queued, err
			}
			<-answer
		}
	}
	hr.answers.Put(answer)
	queued, refusal := h.answer()
	if refusal == nil && r.Options.MaxHold == 0 { // a MaxHold runs already, and the wait could use it up
		hr.paceGrant(h, ctx.Done())
	}
	// A session may have run out at the very moment of the grant: it is not handed
	// out then, and the session's end gives it back.
	if err := s.Err(); err != nil {
		return nil, queued, fmt.Errorf("acquire %s: %w", r.Quoted(), err)
	}
	if refusal != nil {
		return nil, queued, r.Refused(refusal)
	}
	return h, queued, nil
}

// beginClaim queues a claim to be sent, and returns what will have a token when it was
// answered. What its caller is to send for it is in next: see dispatchInlineLocked.
func (hr *Manager) beginClaim(s *Session, r AcquireArgs, wait bool) (h *Hold, told chan struct{}, next wire.Entry, err error) {
	g := hr.GroupOf(r.Name)
	if r.Options.Linger > 0 && (g.Level() < LingerLevel || hr.resumable) {
		r.Options.Linger = 0 // a replica of an older version would stop at it, and whoever resumes a client is to find what it held
	}
	if r.Options.Linger > 0 && !hr.pacer.mayLinger() {
		r.Options.Linger = 0
	}
	// All that takes memory is made before the lock is taken: the garbage collector may
	// have who takes some do part of its work first.
	told = hr.newAnswer()
	h = &Hold{claim{name: r.Name, wait: wait, limit: r.Options.MaxQueue, at: hr.asked(), told: told,
		rule: hr.quotas.RuleOf(r.Name, r.Names)}}
	if !r.Options.plain() || len(r.Names) > 0 || s.maxWaits != anyNumber {
		h.more.Store(newHoldMore(r))
	}
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	switch {
	case hr.ErrLocked() != nil:
		return nil, told, next, hr.ErrLocked()
	case s.state == sessionOver:
		return nil, told, next, s.cause
	case g.proposer.acquiring() >= maxPending:
		hr.stats.refused(locktype.RefusalBusy)
		return nil, told, next, errs.ErrBusy
	}
	hr.kept.vacateLocked(&r)
	if err := hr.quotas.Admit(quota.Request{Account: s.quota, Rule: h.rule, Names: r.Names}, wait); err != nil {
		hr.stats.refused(locktype.RefusalQuota)
		return nil, told, next, err
	}
	h.session = s.inLocked(g)
	hr.stats.asked(&r)
	h.addLocked()
	return h, told, g.dispatchInlineLocked(), nil
}

// gaveUp tells a caller whose ctx ended what it had waited for, and whether in the queue.
func (hr *Manager) gaveUp(h *Hold, ctxErr error) (queued bool, err error) {
	if !h.waited || !h.wait { // neither changes any more; a try may have waited for word of a lock that lies idle
		return false, fmt.Errorf("acquire %q: %w", h.name, h.session.g.NoAnswer(ctxErr))
	}
	held := h.whenQueued()
	if held == nil {
		held = hr.backend.Blocker(h.ref())
	}
	return true, errs.HeldWithContext(held, ctxErr)
}

// whenQueued returns who had the lock when a claim was queued, if a notice said so.
func (c *claim) whenQueued() *locktype.HeldError {
	c.session.holder.Mu.Lock()
	defer c.session.holder.Mu.Unlock()
	if c.asides == nil {
		return nil
	}
	return c.asides.queued
}

// newAnswer returns a channel on which one token is sent to one call, which then puts
// it back: by then nobody else may send or receive on it.
func (hr *Manager) newAnswer() chan struct{} {
	if c := hr.answers.Get(); c != nil {
		return c.(chan struct{})
	}
	return make(chan struct{}, 1)
}
