package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Session owns locks in this process. When it ends, by Close, with the process, or
// because it could not be renewed, all its locks are freed together. It is safe for
// concurrent use.
//
// The node renews its sessions by itself. Most programs use only the node's own session.
type Session struct {
	n     *holder
	id    sessions.ID
	ttl   time.Duration
	owner string

	maxWaits uint64   // places in queues that it may have
	remote   bool     // its holder is not in this process
	whole    *Session // of one in a slot of the fast tier: which it stands for; nil for the node's own

	done    chan struct{}
	settled chan struct{} // closed once the cluster has opened or refused it
	ended   chan struct{} // closed once the cluster has ended it too

	// trusted is until when the session can be relied on, by the trust clock.
	trusted atomic.Int64

	// guarded by n.mu
	state    sessionState
	inGroups []*groupSession      // by group; nil where it was never needed
	left     int                  // parts that the cluster has not ended
	former   bool                 // a former incarnation may still rely on it
	cause    error                // why it is over
	timer    *clock.Timer         // wakes at the next moment at which trust may be in doubt
	troubled bool                 // trust was in doubt since the last renewal
	warned   bool                 // a goroutine calls OnJeopardy
	warnFor  time.Time            // what it is to tell next; zero for nothing
	quota    account              // of the quotas that are per session
	inSlots  map[*holder]*Session // what it is in slots of the fast tier, by this process's clients of them
}

type sessionState uint8

const (
	sessionOpening sessionState = iota
	sessionOpen
	sessionOver
)

// A groupSession is what there is of a session in one group. All of it is guarded by n.mu.
type groupSession struct {
	*Session
	g      *group
	opened bool          // the group has opened it
	gone   bool          // the group has ended it
	batch  uint64        // the batch that carries its opening; 0 until it is sent
	until  time.Duration // until when it can be relied on, by the trust clock
	claims claimTable    // every acquisition of which something may be left
}

// OpenSession checks the options, and opens a session.
func (n *holder) OpenSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	o := n.sessionDefaults()
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if err := checkTTL(o.ttl, n.ElectionTimeout); err != nil {
		return nil, fmt.Errorf("%w: TTL is %w", ErrOptions, err)
	}
	if !wire.ValidText(o.owner, wire.MaxOwner) {
		return nil, fmt.Errorf("%w: owner %q: must be UTF-8 of at most %d bytes", ErrOptions, o.owner, wire.MaxOwner)
	}
	return n.openSession(ctx, o)
}

// openSession opens a session with options that were checked.
func (n *holder) openSession(ctx context.Context, o sessionOptions) (s *Session, err error) {
	for again := true; again; {
		s, err = n.tryOpen(ctx, o)
		again = err == errAnew // before it was opened, so nobody has lost anything
	}
	return s, err
}

func (n *holder) tryOpen(ctx context.Context, o sessionOptions) (*Session, error) {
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
func (n *holder) abandonSession(s *Session) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.state != sessionOpening {
		return false
	}
	n.endSessionLocked(s, ErrSessionClosed)
	return true
}

func (n *holder) beginSession(o sessionOptions) (*Session, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.errLocked() != nil:
		return nil, n.errLocked()
	case n.draining:
		return nil, ErrClosed
	case n.cfg.maxSessions > 0 && len(n.sessions) >= n.cfg.maxSessions:
		return nil, fmt.Errorf("%w: a client may have %d sessions", ErrBusy, n.cfg.maxSessions)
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
	if n.cfg.processTTL > 0 && s.ttl > n.cfg.processTTL {
		for _, g := range n.groups { // a group in which it has no session forgets the client sooner, and then it is a stranger to all
			s.inLocked(g)
		}
	}
	return s, nil
}

func (n *holder) newSessionLocked(number uint64, o sessionOptions) *Session {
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

// end ends the session for this process, and tells the cluster without waiting for it.
func (s *Session) end(cause error) {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	s.n.endSessionLocked(s, cause)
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
func (n *holder) endSessionLocked(s *Session, cause error) {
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
func (n *holder) tellEndLocked(s *Session) {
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
func (n *holder) forgetPartLocked(p *groupSession, cause error) {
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

// await waits until the cluster has ended a session.
func (n *holder) await(ctx context.Context, s *Session) error {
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

// An opening is the node's own session on its way, for all who wait for it.
type opening struct {
	done chan struct{}
	s    *Session
	err  error
}

// ownSession returns the node's own session, opened at its first use and again
// after it was lost.
func (n *holder) ownSession(ctx context.Context) (*Session, error) {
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
		return nil, n.noAnswer(ctx.Err())
	}
}

// openOwn opens the node's own session, unless that is under way, or was done since its
// caller looked: one that nobody knows of would be renewed without an end.
func (n *holder) openOwn() *opening {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s := n.own.Load(); s != nil {
		if n.distrustLocked(s); s.state == sessionOpen {
			return &opening{done: alreadyClosed, s: s}
		}
	}
	switch {
	case n.errLocked() != nil:
		return &opening{done: alreadyClosed, err: n.errLocked()}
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
