package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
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

// Acquire is Node.Acquire on this session.
func (s *Session) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, []string{name}, true, opts)
}

// TryAcquire is Node.TryAcquire on this session.
func (s *Session) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, []string{name}, false, opts)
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

// AcquireAll is Node.AcquireAll on this session.
func (s *Session) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, names, true, opts)
}

// TryAcquireAll is Node.TryAcquireAll on this session.
func (s *Session) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.ask(ctx, names, false, opts)
}

func (n *Node) onOwnSession(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := n.checkRequest(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	return n.traced(ctx, nil, r, wait)
}

func (s *Session) ask(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := s.n.checkRequest(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	if n := s.n.opts.whole; n != nil { // it is of a slot, which must not be asked for the names of others
		if err := s.Err(); err != nil {
			return nil, r.refused(err)
		}
		return n.traced(ctx, s.whole, r, wait)
	}
	return s.n.traced(ctx, s, r, wait)
}

// traced is acquire, told to the node's tracer if it has one: on one session, or for
// nil on the node's own.
func (n *Node) traced(ctx context.Context, s *Session, r request, wait bool) (*Hold, error) {
	t := n.opts.Tracer
	if t == nil {
		h, _, err := n.acquire(ctx, s, r, wait)
		return h, err
	}
	names := r.names
	if names == nil {
		names = []string{r.name}
	}
	if own := t.AcquireStart(ctx, AcquireStart{Names: names, Mode: r.options.mode, Try: !wait}); own != nil {
		ctx = own
	}
	h, queued, err := n.acquire(ctx, s, r, wait)
	t.AcquireEnd(ctx, AcquireEnd{Hold: h, Queued: queued, Err: err})
	return h, err
}

func (r *request) what() string {
	if len(r.names) == 0 {
		return strconv.Quote(r.name)
	}
	return fmt.Sprintf("%q", r.names)
}

func (n *Node) checkRequest(ctx context.Context, names []string, opts []AcquireOption) (request, error) {
	if len(names) == 1 {
		r := request{name: names[0], options: optionsOf(opts)}
		return r, errors.Join(checkCtx(ctx), checkLockable(r.name), r.options.check(n.opts.ElectionTimeout))
	}
	t := optionsOf(opts)
	sorted, err := checkNames(names)
	if err := errors.Join(checkCtx(ctx), err, t.check(n.opts.ElectionTimeout)); err != nil {
		return request{}, err
	}
	if t.linger > 0 {
		return request{}, &InvalidError{"Linger", fmt.Sprintf("%d names", len(names)), "must be for one name"}
	}
	if t.mode != ModeExclusive {
		return request{}, fmt.Errorf("%w: %d names at once can only be held exclusively: acquire them one by one", ErrMode, len(names))
	}
	return request{name: sorted[0], names: sorted, options: t}, nil
}

// acquire takes what is asked for, for a session or, if that is nil, the node's own. It
// also tells whether a claim waited in the queue.
func (n *Node) acquire(ctx context.Context, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	if n.fast != nil && r.isFast() {
		return n.fast.acquire(ctx, s, r, wait)
	}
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

// refused is the error of a request that the cluster refused. It names a single lock once.
func (r *request) refused(why error) error {
	switch why.(type) {
	case *HeldError, *ModeError:
		if len(r.names) == 0 {
			return why
		}
	}
	return fmt.Errorf("acquire %s: %w", r.what(), why)
}

// beginClaim queues a claim to be sent, and returns what will have a token when it was
// answered. What is to be sent to a slot for it is in next: see nextPushLocked.
func (n *Node) beginClaim(s *Session, r request, wait bool) (h *Hold, told chan struct{}, next wire.Entry, err error) {
	g := n.groupOf(r.name)
	if r.options.linger > 0 && (g.level() < lingerLevel || n.up != nil && n.up.resumable()) {
		r.options.linger = 0 // a replica of an older version would stop at it, and whoever resumes a client is to find what it held
	}
	if r.options.linger > 0 && !n.opts.pacer.mayLinger() {
		r.options.linger = 0
	}
	// All that takes memory is made before the lock is taken: the garbage collector may
	// have who takes some do part of its work first.
	told = n.newAnswer()
	h = &Hold{claim{name: r.name, wait: wait, limit: r.options.maxQueue, at: n.asked(), told: told,
		rule: n.quotas.ruleOf(&r)}}
	if !r.options.plain() || len(r.names) > 0 || s.maxWaits != anyNumber {
		h.more.Store(newHoldMore(r))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.failed != nil:
		return nil, told, next, n.failed
	case s.state == sessionOver:
		return nil, told, next, s.cause
	case g.proposer.acquiring() >= maxPending:
		n.stats.refused(RefusalBusy)
		return nil, told, next, ErrBusy
	}
	n.kept.vacateLocked(&r)
	if err := n.quotas.admit(s, &r, h.rule, wait); err != nil {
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
func (n *Node) gaveUp(h *Hold, ctxErr error) (queued bool, err error) {
	if !h.waited || !h.wait { // neither changes any more; a try may have waited for word of a lock that lies idle
		return false, fmt.Errorf("acquire %q: %w", h.name, h.session.g.noAnswer(ctxErr))
	}
	held := new(HeldError)
	if n.up != nil {
		*held = *h.whenQueued()
	} else {
		h.session.g.fsm.view(func(state lockfsm.View) { held = heldError(state, h.inLog(state), firstBusy(state, &h.claim)) })
	}
	held.ctxErr = ctxErr
	return true, held
}

// whenQueued returns who had the lock when a claim of a client was queued.
func (c *claim) whenQueued() *HeldError {
	c.session.n.mu.Lock()
	defer c.session.n.mu.Unlock()
	if a := c.asides; a != nil && a.queued != nil {
		return a.queued
	}
	return &HeldError{Name: c.name}
}

// ownSession returns the node's own session, opened at its first use and again
// after it was lost.
func (n *Node) ownSession(ctx context.Context) (*Session, error) {
	if s := n.own.Load(); s != nil && s.Err() == nil {
		return s, nil
	}
	// Opened for all who ask at once, and on no one caller's ctx.
	o := n.openOwn()
	select {
	case <-o.done:
		if o.err != nil {
			return nil, cmp.Or(n.err(), o.err)
		}
		return o.s, nil
	case <-ctx.Done():
		return nil, noAnswer(ctx.Err(), n.groups)
	}
}

// openOwn opens the node's own session, unless that is under way, or was done since its
// caller looked: one that nobody knows of would be renewed without an end.
func (n *Node) openOwn() *opening {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s := n.own.Load(); s != nil {
		if n.distrustLocked(s); s.state == sessionOpen {
			return &opening{done: alreadyClosed, s: s}
		}
	}
	switch {
	case n.failed != nil:
		return &opening{done: alreadyClosed, err: n.failed}
	case n.opening != nil:
		return n.opening
	}
	o := &opening{done: make(chan struct{})}
	n.opening = o
	n.loops.Go(func() {
		defer close(o.done)
		o.s, o.err = n.openSession(n.ctx, n.sessionDefaults())
		n.mu.Lock()
		defer n.mu.Unlock()
		n.opening = nil
		if o.err == nil {
			n.own.Store(o.s)
		}
	})
	return o
}

// A set is a hold on names of several groups: it has a hold in each of them, which has
// it as its whole. It is held while all of them are. It has no token of its own: those of
// different groups are counted apart, so the largest of them would be too large for the
// other names, and a store that had seen it would refuse their next holders.

// split divides a request among the groups that its names belong to, in the order of
// the groups.
func (n *Node) split(r request) (byGroup []request) {
	names := make([][]string, len(n.groups))
	for _, name := range r.names {
		g := n.groupOf(name)
		names[g.index] = append(names[g.index], name)
	}
	for _, some := range names {
		switch len(some) {
		case 0:
		case 1:
			byGroup = append(byGroup, request{name: some[0], options: r.options})
		default:
			byGroup = append(byGroup, request{name: some[0], names: some, options: r.options})
		}
	}
	return byGroup
}

// acquireSet takes what is asked for of one group after the other. Everyone takes them
// in the same order, so two callers do not wait for each other; what is had already is
// held while it waits for the rest. If something of it is lost meanwhile, or the rest
// cannot be had, all is given back.
func (s *Session) acquireSet(ctx context.Context, r request, byGroup []request, wait bool) (_ *Hold, queued bool, err error) {
	var parts []*Hold
	inner := ctx // ends when a part is lost, too
	for _, some := range byGroup {
		h, stood, err := s.acquireIn(inner, some, wait)
		queued = queued || stood
		if err != nil {
			return nil, queued, s.giveUp(ctx, r, parts, err)
		}
		parts = append(parts, h)
		var cancel context.CancelFunc
		inner, cancel = h.Context(inner)
		defer cancel()
	}
	h, err := s.join(r, parts)
	if err != nil {
		return nil, queued, s.giveUp(ctx, r, parts, err)
	}
	return h, queued, nil
}

// giveUp gives back what was had of a set, and returns why the set could not be had.
// What a caller waited for that was lost meanwhile comes before what that led to.
func (s *Session) giveUp(ctx context.Context, r request, parts []*Hold, why error) error {
	n := s.n
	for _, p := range parts {
		if err := p.Err(); err != nil {
			why = fmt.Errorf("acquire %s: %w", r.what(), err)
			break
		}
	}
	n.mu.Lock()
	for _, p := range parts {
		_ = p.releaseLocked()
		p.session.g.proposer.owe() // ctx may have ended
	}
	n.mu.Unlock()
	for _, p := range parts {
		if ctx.Err() == nil {
			_ = p.Release(ctx)
		}
	}
	return why
}

// join makes one hold of those in several groups, or returns which one was lost.
func (s *Session) join(r request, parts []*Hold) (*Hold, error) {
	n := s.n
	n.mu.Lock()
	defer n.mu.Unlock()
	m := newHoldMore(r)
	m.missing, m.parts = 0, parts
	h := &Hold{claim{session: parts[0].session, name: r.name}}
	h.to(claimGranted)
	for _, p := range parts {
		if p.over() != nil {
			return nil, fmt.Errorf("acquire %s: %w", r.what(), p.over())
		}
		own := p.moreLocked()
		own.whole = &h.claim
		if own.until != 0 && (m.until == 0 || own.until < m.until) {
			m.until = own.until // of several MaxHolds, the first to end ends the set
		}
		for i, name := range own.names {
			at, _ := slices.BinarySearch(m.names, name)
			m.tokens[at] = own.tokens[i]
		}
	}
	h.more.Store(m)
	return h, nil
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

// isFast reports whether a name of the request is of the tier.
func (r *request) isFast() bool { return isFast(r.name) || slices.ContainsFunc(r.names, isFast) }
