package quorumlock

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/wire"
)

// Acquire is Node.Acquire on this session.
func (s *Session) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, []string{name}, true, opts)
}

// TryAcquire is Node.TryAcquire on this session.
func (s *Session) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, []string{name}, false, opts)
}

// AcquireAll is Node.AcquireAll on this session.
func (s *Session) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, names, true, opts)
}

// TryAcquireAll is Node.TryAcquireAll on this session.
func (s *Session) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, names, false, opts)
}

func (s *Session) ask(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := s.n.checkRequest(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	if parent := s.n.cfg.parent; parent != nil { // it is of a slot, which must not be asked for the names of others
		if err := s.Err(); err != nil {
			return nil, r.refused(err)
		}
		return parent.router.route(ctx, s.whole, r, wait)
	}
	return s.n.router.route(ctx, s, r, wait)
}

// acquire takes what is asked for, for a session or, if that is nil, the node's own. It
// also tells whether a claim waited in the queue.
func (n *holder) acquire(ctx context.Context, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	if r.options.linger > 0 {
		if h := n.fromMemory(ctx.Done(), s, &r); h != nil {
			return h, false, nil
		}
	}
	if s == nil {
		if s, err = n.ownSession(ctx); err != nil {
			return nil, false, fmt.Errorf("acquire %s: %w", r.what(), err)
		}
	}
	if len(r.names) > 0 && len(n.groups) > 1 {
		if byGroup := n.split(r); len(byGroup) > 1 {
			return s.acquireSet(ctx, r, byGroup, wait)
		}
	}
	return s.acquireIn(ctx, r, wait)
}

// acquireIn claims what is asked for of one group and waits for the answer.
func (s *Session) acquireIn(ctx context.Context, r request, wait bool) (h *Hold, queued bool, err error) {
	n := s.n
	h, answer, next, err := n.beginClaim(s, r, wait)
	if err != nil {
		n.answers.Put(answer) // nobody knows of it
		return nil, false, fmt.Errorf("acquire %s: %w", r.what(), err)
	}
	h.session.g.sendEntry(&next)
	if ctxDone := ctx.Done(); ctxDone == nil {
		<-answer
	} else if !took(answer) {
		select {
		case <-answer:
		case <-ctxDone:
			if h.abandon() {
				queued, err = n.gaveUp(h, ctx.Err())
				return nil, queued, err
			}
			<-answer
		}
	}
	n.answers.Put(answer)
	queued, refusal := h.answer()
	if refusal == nil && r.options.maxHold == 0 { // a MaxHold runs already, and the wait could use it up
		n.paceGrant(h, ctx.Done())
	}
	// A session may have run out at the very moment of the grant: it is not handed
	// out then, and the session's end gives it back.
	if err := s.Err(); err != nil {
		return nil, queued, fmt.Errorf("acquire %s: %w", r.what(), err)
	}
	if refusal != nil {
		return nil, queued, r.refused(refusal)
	}
	return h, queued, nil
}

// beginClaim queues a claim to be sent, and returns what will have a token when it was
// answered. What is to be sent to a slot for it is in next: see nextPushLocked.
func (n *holder) beginClaim(s *Session, r request, wait bool) (h *Hold, told chan struct{}, next wire.Entry, err error) {
	g := n.groupOf(r.name)
	if r.options.linger > 0 && (g.level() < lingerLevel || n.cfg.resumable) {
		r.options.linger = 0 // a replica of an older version would stop at it, and whoever resumes a client is to find what it held
	}
	if r.options.linger > 0 && !n.pacer.mayLinger() {
		r.options.linger = 0
	}
	// All that takes memory is made before the lock is taken: the garbage collector may
	// have who takes some do part of its work first.
	told = n.newAnswer()
	h = &Hold{claim{name: r.name, wait: wait, limit: r.options.maxQueue, at: n.asked(), told: told,
		rule: n.quotas.ruleOf(r.name, r.names)}}
	if !r.options.plain() || len(r.names) > 0 || s.maxWaits != anyNumber {
		h.more.Store(newHoldMore(r))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.errLocked() != nil:
		return nil, told, next, n.errLocked()
	case s.state == sessionOver:
		return nil, told, next, s.cause
	case g.proposer.acquiring() >= maxPending:
		n.stats.refused(RefusalBusy)
		return nil, told, next, ErrBusy
	}
	n.kept.vacateLocked(&r)
	if err := n.quotas.admit(ticket{account: s.quota, rule: h.rule, names: r.names}, wait); err != nil {
		n.stats.refused(RefusalQuota)
		return nil, told, next, err
	}
	g.pushes = true
	defer func() { g.pushes = false }()
	h.session = s.inLocked(g)
	n.stats.asked(&r)
	h.askLocked()
	return h, told, g.nextPushLocked(), nil
}

// gaveUp tells a caller whose ctx ended what it had waited for, and whether in the queue.
func (n *holder) gaveUp(h *Hold, ctxErr error) (queued bool, err error) {
	if !h.waited || !h.wait { // neither changes any more; a try may have waited for word of a lock that lies idle
		return false, fmt.Errorf("acquire %q: %w", h.name, h.session.g.noAnswer(ctxErr))
	}
	if held := h.whenQueued(); held != nil {
		return true, WithContextError(*held, ctxErr)
	}
	return true, WithContextError(n.backend.Blocker(h.ref()), ctxErr)
}

// whenQueued returns who had the lock when a claim was queued, if a notice said so.
func (c *claim) whenQueued() *HeldError {
	c.session.n.mu.Lock()
	defer c.session.n.mu.Unlock()
	if c.asides == nil {
		return nil
	}
	return c.asides.queued
}
