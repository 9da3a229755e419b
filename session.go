package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// sessionDefaults are the options of a session for which nothing was asked.
func (n *Node) sessionDefaults() sessionOptions {
	return sessionOptions{ttl: n.opts.SessionTTL, owner: n.opts.Owner, maxWaits: -1}
}

// anyNumber is a limit that is none.
const anyNumber = math.MaxUint64

// OpenSession opens a session. When ctx ends first, it leaves no session behind, and
// returns an error matching ctx's error: see ErrNoQuorum. Other errors match ErrOptions for
// a TTL or owner outside their limits, ErrBusy or ErrClosed.
func (n *Node) OpenSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	o := n.sessionDefaults()
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if err := checkTTL(o.ttl, n.opts.ElectionTimeout); err != nil {
		return nil, fmt.Errorf("%w: TTL is %w", ErrOptions, err)
	}
	if !wire.ValidText(o.owner, MaxOwnerLen) {
		return nil, fmt.Errorf("%w: owner %q: must be UTF-8 of at most %d bytes", ErrOptions, o.owner, MaxOwnerLen)
	}
	return n.openSession(ctx, o)
}

func (n *Node) openSession(ctx context.Context, o sessionOptions) (s *Session, err error) {
	for again := true; again; {
		s, err = n.tryOpen(ctx, o)
		again = err == errAnew // before it was opened, so nobody has lost anything
	}
	return s, err
}

func (n *Node) tryOpen(ctx context.Context, o sessionOptions) (*Session, error) {
	s, err := n.beginSession(o)
	if err != nil {
		return nil, err
	}
	select {
	case <-s.settled:
	case <-s.done:
	case <-ctx.Done():
		if n.abandonSession(s) {
			return nil, noAnswer(ctx.Err(), s.groups())
		}
	}
	if err := s.Err(); err != nil {
		return nil, err
	}
	return s, nil
}

// abandonSession ends a session that is still being opened, and reports whether it
// was.
func (n *Node) abandonSession(s *Session) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.state != sessionOpening {
		return false
	}
	n.endSessionLocked(s, ErrSessionClosed)
	return true
}

func (n *Node) beginSession(o sessionOptions) (*Session, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.failed != nil:
		return nil, n.failed
	case n.draining:
		return nil, ErrClosed
	case n.up != nil && len(n.sessions) >= maxClientSessions:
		return nil, fmt.Errorf("%w: a client may have %d sessions", ErrBusy, maxClientSessions)
	}
	// In one group now, to be sure of a majority, and not in the same one as all others.
	first := o.first
	if first == nil {
		first = n.groups[(n.self.Replica+n.lastSession+1)%uint64(len(n.groups))]
	}
	if first.proposer.asking() >= maxPending {
		return nil, ErrBusy
	}
	n.lastSession++
	s := n.newSessionLocked(n.lastSession, o)
	s.inLocked(first)
	if n.up != nil && s.ttl > n.up.hello.TTL {
		for _, g := range n.groups { // a group in which it has no session forgets the client sooner, and then it is a stranger to all
			s.inLocked(g)
		}
	}
	return s, nil
}

func (n *Node) newSessionLocked(number uint64, o sessionOptions) *Session {
	s := &Session{
		n: n, ttl: o.ttl.Truncate(time.Millisecond), owner: o.owner,
		id:       sessions.ID{Replica: n.self.Replica, Epoch: n.self.Epoch, Seq: number},
		done:     make(chan struct{}),
		settled:  make(chan struct{}),
		ended:    make(chan struct{}),
		inGroups: make([]*groupSession, len(n.groups)),

		maxWaits: anyNumber, remote: o.remote,
		quota: n.quotas.ofSession(),
	}
	if o.maxWaits >= 0 {
		s.maxWaits = uint64(o.maxWaits)
	}
	n.sessions[s.id.Seq] = s
	return s
}

// inLocked returns the session's part in a group. Where there is none yet it is opened, in
// the batch that carries what it is needed for. n.mu is held.
func (s *Session) inLocked(g *group) *groupSession {
	if p := s.inGroups[g.index]; p != nil {
		return p
	}
	g.bindLocked()
	g.proposer.ask(wire.Command{Op: wire.Open, Session: s.id.Seq, TTL: uint64(s.ttl / time.Millisecond), Owner: s.owner})
	return s.partLocked(g)
}

// partLocked makes the session's part in a group. n.mu is held.
func (s *Session) partLocked(g *group) *groupSession {
	p := &groupSession{Session: s, g: g}
	s.inGroups[g.index] = p
	s.left++
	g.sessions[s.id.Seq] = p
	return p
}

// claimsLocked returns how many claims the session has. n.mu is held.
func (s *Session) claimsLocked() (claims int) {
	s.eachLocked(func(p *groupSession) { claims += p.claims.len() })
	return claims
}

// eachLocked calls f with every part that the cluster has not ended. n.mu is held.
func (s *Session) eachLocked(f func(p *groupSession)) {
	for _, p := range s.inGroups {
		if p != nil && !p.gone {
			f(p)
		}
	}
}

// ID returns the session's id, as Describe and errors show it.
func (s *Session) ID() sessions.ID { return s.id }

// Owner returns the name that others see.
func (s *Session) Owner() string { return s.owner }

// Done returns a channel that is closed when the session ends.
func (s *Session) Done() <-chan struct{} { return s.done }

// Err returns nil while the session lives, and then an error that says why it ended:
//
//   - ErrSessionClosed: Close was called;
//   - ErrSessionExpired: it was not renewed in time. The error matches ErrNoQuorum too if
//     this process noticed that by its own clock;
//   - a *RevokedError, which matches ErrRevoked: an operator called Admin.ForceClose;
//   - ErrClosed: the node was closed; or the error that stopped the node, such as
//     ErrRemoved.
//
// It checks the clock itself, so it is right in a process that has just woken from a long
// stop, before any timer has run.
func (s *Session) Err() error {
	if !isClosed(s.done) && s.alive() {
		return nil
	}
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	s.n.distrustLocked(s)
	return s.cause
}

// alive reports whether the session can be trusted by the clock. One that is still
// being opened has nothing to lose.
func (s *Session) alive() bool {
	until := s.trusted.Load()
	return until == 0 || s.n.trust() < time.Duration(until)
}

// remaining is how long the session can be trusted without another renewal.
func (s *Session) remaining() time.Duration {
	return time.Duration(s.trusted.Load()) - s.n.trust()
}

// Close ends the session. It is over for this process at once and its holds are lost; Close
// returns when the cluster has freed its locks for the next waiters. If ctx ends first, or
// had ended before, Close continues in the background and returns an error matching ctx's
// error: see ErrNoQuorum. Close is idempotent.
func (s *Session) Close(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	s.n.mu.Lock()
	s.n.endSessionLocked(s, ErrSessionClosed)
	inSlots := slices.Collect(maps.Values(s.inSlots))
	s.n.mu.Unlock()
	err := s.n.await(ctx, s)
	for _, own := range inSlots {
		err = errors.Join(err, own.Close(ctx))
	}
	return err
}

// groups returns those in which there is something of the session.
func (s *Session) groups() (groups []*group) {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	for _, p := range s.inGroups {
		if p != nil {
			groups = append(groups, p.g)
		}
	}
	return groups
}

// endSessionLocked ends a session for this process, in all groups: whatever arrives later, it
// is over. The cluster is told, so that nobody waits for its locks. n.mu is held.
func (n *Node) endSessionLocked(s *Session, cause error) {
	if s.state == sessionOver {
		return
	}
	s.state = sessionOver
	s.cause = cause
	if s.timer != nil {
		s.timer.Stop()
	}
	for _, p := range s.inGroups {
		if p != nil {
			for c := range p.claims.all() {
				c.settleLocked().endLocked(cause)
			}
		}
	}
	close(s.done)
	if !s.former { // else others are not to have its locks yet: see takeOver
		n.tellEndLocked(s)
	}
}

// tellEndLocked tells the cluster that a session is over. n.mu is held.
func (n *Node) tellEndLocked(s *Session) {
	s.eachLocked(func(p *groupSession) {
		if p.batch == 0 { // its opening was never sent, nor was anything that needs it
			p.g.proposer.withdrawAsk()
			n.forgetPartLocked(p, s.cause)
			return
		}
		p.g.proposer.say(p.endCommand(s.cause))
	})
}

// endCommand is how a group is told that a session is over. One that was lost, here or in
// another group, is not closed: its holders had no chance to be done, and LockDelay is
// for that. Nor had those of a remote one.
//
// A part whose opening was not seen may not be in the log, as a batch that is sent again
// leaves the opening out: an eviction would have no answer then. Nothing was handed out in it.
func (p *groupSession) endCommand(cause error) wire.Command {
	if !p.opened {
		return wire.Command{Op: wire.Close, Session: p.id.Seq}
	}
	if r := (*RevokedError)(nil); errors.As(cause, &r) {
		return wire.Command{Op: wire.Evict, More: &wire.More{Who: p.id, By: r.By, Reason: r.Reason}}
	}
	if p.remote || errors.Is(cause, ErrSessionExpired) {
		for c := range p.claims.all() {
			if m := c.more.Load(); m != nil && m.delay+m.minHold > 0 {
				return wire.Command{Op: wire.Evict, More: &wire.More{Who: p.id}}
			}
		}
	}
	return wire.Command{Op: wire.Close, Session: p.id.Seq}
}

// forgetPartLocked is called once the cluster has ended a session in one group: it is then
// over in all. n.mu is held.
func (n *Node) forgetPartLocked(p *groupSession, cause error) {
	p.gone = true
	n.endSessionLocked(p.Session, cause)
	delete(p.g.sessions, p.id.Seq)
	for c := range p.claims.all() {
		c.goneLocked()
	}
	if p.left--; p.left == 0 {
		delete(n.sessions, p.id.Seq)
		close(p.ended)
	}
}

// distrustLocked ends a session that can no longer be trusted by the clock. n.mu is held.
func (n *Node) distrustLocked(s *Session) {
	if s.state != sessionOpen || s.alive() {
		return
	}
	n.log.Warn("session lost: it could not be renewed in time", "session", s.id.String())
	why := n.lastOutage()
	if n.opts.chained && n.groups[0].heartbeat.span > n.opts.ElectionTimeout { // else the owner was about to lose the slot, and said so
		why = ownerLost{}
	}
	n.endSessionLocked(s, fmt.Errorf("%w: not renewed in time: %w", ErrSessionExpired, why))
}

// extendLocked counts the trust in a session's part from the last renewal that its group has
// acknowledged. n.mu is held.
func (n *Node) extendLocked(p *groupSession) {
	until := max(p.g.heartbeat.since+p.g.trustLocked(p.ttl), 1) // 0 would have no end: see alive
	if !p.opened || p.state != sessionOpen || until <= p.until {
		return
	}
	if !p.alive() {
		n.distrustLocked(p.Session) // what was once given up stays so
		return
	}
	p.until = until
	n.relyLocked(p.Session)
}

// relyLocked counts the trust in a session: that in the part which can be trusted least. The
// session is one, so it is lost in all groups when it is in one. n.mu is held.
func (n *Node) relyLocked(s *Session) {
	until := time.Duration(math.MaxInt64)
	s.eachLocked(func(p *groupSession) {
		if p.opened {
			until = min(until, p.until)
		}
	})
	before := time.Duration(s.trusted.Load())
	s.trusted.Store(int64(until))
	if until > before {
		s.troubled = false
	}
	if s.timer == nil {
		s.timer = n.clk.AfterFunc(n.doubtIn(s), func() { n.doubt(s) })
	} else if until < before { // a group that was slow to open it
		s.timer.Reset(max(n.doubtIn(s), time.Millisecond))
	}
}

// doubtIn tells how long it is until trust in a session may be in doubt: half of
// its trust is gone, or, when that was noticed, all of it.
func (n *Node) doubtIn(s *Session) time.Duration {
	if s.troubled {
		return s.remaining()
	}
	trust := sessions.Trust(s.ttl)
	if n.opts.chained {
		trust = n.groups[0].trustLocked(s.ttl)
	}
	return s.remaining() - trust/2
}

// doubt is called when trust in a session may be in doubt.
func (n *Node) doubt(s *Session) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.distrustLocked(s)
	if s.state != sessionOpen {
		return
	}
	if n.doubtIn(s) <= 0 && !s.troubled {
		s.troubled = true
		n.stats.lateRenewal()
		until := n.clk.Now().Add(s.remaining())
		if !n.opts.chained { // trust in a slot runs out in many small steps
			n.log.Warn("session in jeopardy: no renewal succeeds", "session", s.id.String(), "until", until)
		}
		n.warnLocked(s, until)
	}
	s.timer.Reset(max(n.doubtIn(s), time.Millisecond))
}

// warnLocked has OnJeopardy called, after the call that is under way for the session. n.mu is
// held.
func (n *Node) warnLocked(s *Session, until time.Time) {
	f := n.opts.OnJeopardy
	if f == nil {
		return
	}
	if s.warned {
		s.warnFor = until
		return
	}
	s.warned = true
	go func() {
		for goesOn := true; goesOn; until, goesOn = n.nextWarning(s) {
			f(s, until)
		}
	}()
}

// nextWarning returns what became due while OnJeopardy was called, and is still true.
func (n *Node) nextWarning(s *Session) (until time.Time, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	until, s.warnFor = s.warnFor, time.Time{}
	s.warned = !until.IsZero() && s.troubled && s.state == sessionOpen
	return until, s.warned
}

// await waits until the cluster has ended a session.
func (n *Node) await(ctx context.Context, s *Session) error {
	if isClosed(s.ended) {
		return nil
	}
	select {
	case <-s.ended:
		return nil
	case <-n.ctx.Done():
		if isClosed(s.ended) {
			return nil
		}
		return n.err()
	case <-ctx.Done():
		return noAnswer(ctx.Err(), s.groups())
	}
}

// detach notes in the log that the client relies on nothing any more.
func (s *served) detach(ctx context.Context) error {
	if s.first == 0 {
		return errLink
	}
	for _, g := range s.n.groups {
		for turn := s.first / sessions.Numbers; ; g.beginFrom(s, (turn+1)*sessions.Numbers) {
			if p, err := g.processOf(s.id); err != nil || ctx.Err() != nil {
				return errors.Join(err, ctx.Err())
			} else if p.Batch/sessions.Numbers > turn {
				break
			}
		}
	}
	return nil
}

// beginFrom proposes that another incarnation of a client begins, once.
func (g *group) beginFrom(s *served, first uint64) {
	g.propose(g.termNow(), g.n.encode(wire.Entry{Commands: []wire.Command{{
		Op: wire.Resume, Replica: s.id.Replica, Epoch: s.id.Epoch, Renewal: first, More: new(wire.More)}}}))
	if p, err := g.processOf(s.id); err == nil && p.Batch < first { // it was dropped
		g.n.later(minBackoff, s.ctx.Done())
	}
}

// processOf returns what the state has of a client.
func (g *group) processOf(id sessions.ID) (p sessions.Process, err error) {
	g.fsm.view(func(state lockfsm.View) {
		if own := state.Registry().Process(id.Replica, id.Epoch); own != nil {
			p = *own
		} else {
			err = errForgotten
		}
	})
	return p, err
}
