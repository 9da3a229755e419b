package session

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

	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Session owns claims in this process, in any of the groups. See quorumlock.Session.
type Session struct {
	holder *Manager
	id     sessions.ID
	ttl    time.Duration
	owner  string

	maxWaits   uint64   // places in queues that it may have
	remote     bool     // its holder is not in this process
	closesLast bool     // see SessionOptions
	parent     *Session // the session that this one stands for, or nil: see SlotManager

	done    chan struct{}
	settled chan struct{} // closed once the cluster has opened or refused it
	ended   chan struct{} // closed once the cluster has ended it too

	// trusted is until when the session can be relied on, by the trust clock.
	trusted atomic.Int64

	// guarded by Env.Mu
	state    sessionState
	inGroups []*groupSession       // by group; nil where it was never needed
	left     int                   // parts that the cluster has not ended
	former   bool                  // a former incarnation may still rely on it
	dormant  bool                  // the lease policy lets it outlive its local lease, since it holds nothing
	cause    error                 // why it is over
	timer    *clock.Timer          // wakes at the next moment at which trust may be in doubt
	troubled bool                  // trust was in doubt since the last renewal
	warned   bool                  // a goroutine calls OnJeopardy
	warnFor  time.Time             // what it is to tell next; zero for nothing
	quota    quota.Account         // of the quotas that are per session
	children map[*Manager]*Session // the sessions that stand for this one in other managers
}

type sessionState uint8

const (
	sessionOpening sessionState = iota
	sessionOpen
	sessionOver
)

// OpenSession checks the options, and opens a session.
func (hr *Manager) OpenSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	if err := check.Context(ctx); err != nil {
		return nil, err
	}
	o := hr.SessionDefaults()
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if err := check.TTL(o.TTL, hr.ElectionTimeout); err != nil {
		return nil, fmt.Errorf("%w: TTL is %w", errs.ErrOptions, err)
	}
	if !wire.ValidText(o.Owner, wire.MaxOwner) {
		return nil, fmt.Errorf("%w: owner %s: must be UTF-8 of at most %d bytes", errs.ErrOptions, check.Quote(o.Owner), wire.MaxOwner)
	}
	return hr.OpenSessionWith(ctx, o)
}

// OpenSessionWith opens a session with options that were checked.
func (hr *Manager) OpenSessionWith(ctx context.Context, o SessionOptions) (s *Session, err error) {
	if err := hr.awaitStart(ctx); err != nil {
		return nil, err
	}
	for again := true; again; {
		s, err = hr.tryOpen(ctx, o)
		again = err == errAnew // before it was opened, so nobody has lost anything
	}
	return s, err
}

func (hr *Manager) tryOpen(ctx context.Context, o SessionOptions) (*Session, error) {
	s, err := hr.beginSession(o)
	if err != nil {
		return nil, err
	}
	select {
	case <-s.settled:
	case <-s.done:
	case <-ctx.Done():
		if hr.abandonSession(s) {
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
func (hr *Manager) abandonSession(s *Session) bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if s.state != sessionOpening {
		return false
	}
	hr.endSessionLocked(s, errs.ErrSessionClosed)
	return true
}

func (hr *Manager) beginSession(o SessionOptions) (*Session, error) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	switch {
	case hr.ErrLocked() != nil:
		return nil, hr.ErrLocked()
	case hr.draining:
		return nil, errs.ErrClosed
	case hr.maxSessions > 0 && len(hr.sessions) >= hr.maxSessions:
		return nil, fmt.Errorf("%w: a client may have %d sessions", errs.ErrBusy, hr.maxSessions)
	}
	// In one group now, to be sure of a majority, and not in the same one as all others.
	first := o.FirstGroup
	if first == nil {
		first = hr.groups[(hr.self.Replica+hr.lastSession+1)%uint64(len(hr.groups))]
	}
	if first.proposer.asking() >= maxPending {
		return nil, errs.ErrBusy
	}
	hr.lastSession++
	s := hr.newSessionLocked(hr.lastSession, o)
	s.inLocked(first)
	if hr.processTTL > 0 && s.ttl > hr.processTTL {
		for _, g := range hr.groups { // a group in which it has no session forgets the client sooner, and then it is a stranger to all
			s.inLocked(g)
		}
	}
	return s, nil
}

func (hr *Manager) newSessionLocked(number uint64, o SessionOptions) *Session {
	s := &Session{
		holder: hr, ttl: o.TTL.Truncate(time.Millisecond), owner: o.Owner,
		id:       sessions.ID{Replica: hr.self.Replica, Epoch: hr.self.Epoch, Seq: number},
		done:     make(chan struct{}),
		settled:  make(chan struct{}),
		ended:    make(chan struct{}),
		inGroups: make([]*groupSession, len(hr.groups)),

		maxWaits: anyNumber, remote: o.Remote, closesLast: o.ClosesLast,
		quota: hr.quotas.NewAccount(),
	}
	if o.MaxWaits >= 0 {
		s.maxWaits = uint64(o.MaxWaits)
	}
	hr.sessions[s.id.Seq] = s
	return s
}

// inLocked returns the session's part in a group. Where there is none yet it is opened, in
// the batch that carries what it is needed for. Env.Mu is held.
func (s *Session) inLocked(g *Group) *groupSession {
	if p := s.inGroups[g.Index]; p != nil {
		return p
	}
	s.holder.policy.openingLocked(g)
	g.proposer.ask(wire.Command{Op: wire.Open, Session: s.id.Seq, TTL: uint64(s.ttl / time.Millisecond), Owner: s.owner})
	return s.partLocked(g)
}

// partLocked makes the session's part in a group. Env.Mu is held.
func (s *Session) partLocked(g *Group) *groupSession {
	p := &groupSession{Session: s, g: g}
	s.inGroups[g.Index] = p
	s.left++
	g.sessions[s.id.Seq] = p
	return p
}

// claimsLocked returns how many claims the session has. Env.Mu is held.
func (s *Session) claimsLocked() (claims int) {
	s.eachLocked(func(p *groupSession) { claims += p.claims.len() })
	return claims
}

// eachLocked calls f with every part that the cluster has not ended. Env.Mu is held.
func (s *Session) eachLocked(f func(p *groupSession)) {
	for _, p := range s.inGroups {
		if p != nil && !p.gone {
			f(p)
		}
	}
}

// ID implements quorumlock.Session.ID.
func (s *Session) ID() sessions.ID { return s.id }

// Owner implements quorumlock.Session.Owner.
func (s *Session) Owner() string { return s.owner }

// Done implements quorumlock.Session.Done.
func (s *Session) Done() <-chan struct{} { return s.done }

// Err implements quorumlock.Session.Err.
func (s *Session) Err() error {
	if !proc.IsClosed(s.done) && s.alive() {
		return nil
	}
	s.holder.Mu.Lock()
	defer s.holder.Mu.Unlock()
	s.holder.distrustLocked(s)
	return s.cause
}

// Close implements quorumlock.Session.Close.
func (s *Session) Close(ctx context.Context) error {
	if ctx == nil {
		return check.Nil("ctx")
	}
	return holdctx.Outlast(ctx, errs.ErrSessionClosed, s.close)
}

func (s *Session) close(ctx context.Context) error {
	s.holder.Mu.Lock()
	s.holder.endSessionLocked(s, errs.ErrSessionClosed)
	children, retired := slices.Collect(maps.Values(s.children)), s.cause == errs.ErrRetired
	s.holder.Mu.Unlock()
	if retired { // it held nothing, and its holder may be closed
		return nil
	}
	err := s.holder.await(ctx, s)
	for _, own := range children {
		err = errors.Join(err, own.Close(ctx))
	}
	return err
}

// End ends the session for this process, and tells the cluster without waiting for it.
func (s *Session) End(cause error) {
	s.holder.Mu.Lock()
	defer s.holder.Mu.Unlock()
	s.holder.endSessionLocked(s, cause)
}

// groups returns those in which there is something of the session.
func (s *Session) groups() (groups []*Group) {
	s.holder.Mu.Lock()
	defer s.holder.Mu.Unlock()
	for _, p := range s.inGroups {
		if p != nil {
			groups = append(groups, p.g)
		}
	}
	return groups
}

// endSessionLocked ends a session for this process, in all groups: whatever arrives later, it
// is over. The cluster is told, so that nobody waits for its locks. Env.Mu is held.
func (hr *Manager) endSessionLocked(s *Session, cause error) {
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
	if !s.former { // else others are not to have its locks yet: see TakeOver
		hr.tellEndLocked(s)
	}
}

// tellEndLocked tells the cluster that a session is over. Env.Mu is held.
func (hr *Manager) tellEndLocked(s *Session) {
	s.eachLocked(func(p *groupSession) {
		if p.batch == 0 { // its opening was never sent, nor was anything that needs it
			p.g.proposer.withdrawAsk()
			hr.forgetPartLocked(p, s.cause)
			return
		}
		p.g.proposer.say(p.endCommand(s.cause))
	})
}

// forgetPartLocked is called once the cluster has ended a session in one group: it is then
// over in all. Env.Mu is held.
func (hr *Manager) forgetPartLocked(p *groupSession, cause error) {
	p.gone = true
	hr.endSessionLocked(p.Session, cause)
	delete(p.g.sessions, p.id.Seq)
	for c := range p.claims.all() {
		c.goneLocked()
	}
	if p.left--; p.left == 0 {
		delete(hr.sessions, p.id.Seq)
		close(p.ended)
	}
}

// await waits until the cluster has ended a session.
func (hr *Manager) await(ctx context.Context, s *Session) error {
	if proc.IsClosed(s.ended) {
		return nil
	}
	select {
	case <-s.ended:
		return nil
	case <-hr.Ctx.Done():
		if proc.IsClosed(s.ended) {
			return nil
		}
		return hr.Err()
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
func (hr *Manager) ownSession(ctx context.Context) (*Session, error) {
	if s := hr.own.Load(); s != nil && s.Err() == nil {
		return s, nil
	}
	// Opened for all who ask at once, and on no one caller's ctx.
	o := hr.openOwn()
	select {
	case <-o.done:
		if o.err != nil {
			return nil, cmp.Or(hr.Err(), o.err)
		}
		return o.s, nil
	case <-ctx.Done():
		return nil, hr.NoAnswer(ctx.Err())
	}
}

// openOwn opens the node's own session, unless that is under way, or was done since its
// caller looked: one that nobody knows of would be renewed without an end.
func (hr *Manager) openOwn() *opening {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if s := hr.own.Load(); s != nil {
		if hr.distrustLocked(s); s.state == sessionOpen {
			return &opening{done: proc.Closed, s: s}
		}
	}
	switch {
	case hr.ErrLocked() != nil:
		return &opening{done: proc.Closed, err: hr.ErrLocked()}
	case hr.opening != nil:
		return hr.opening
	}
	o := &opening{done: make(chan struct{})}
	hr.opening = o
	hr.Goroutines.Go(func() {
		defer close(o.done)
		o.s, o.err = hr.OpenSessionWith(hr.Ctx, hr.SessionDefaults())
		hr.Mu.Lock()
		defer hr.Mu.Unlock()
		hr.opening = nil
		if o.err == nil {
			hr.own.Store(o.s)
		}
	})
	return o
}

// A groupSession is what there is of a session in one group. All of it is guarded by Env.Mu.
type groupSession struct {
	*Session
	g      *Group
	opened bool          // the group has opened it
	gone   bool          // the group has ended it
	batch  uint64        // the batch that carries its opening; 0 until it is sent
	until  time.Duration // until when it can be relied on, by the trust clock
	claims claimTable    // every acquisition of which something may be left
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
	if r := (*locktype.RevokedError)(nil); errors.As(cause, &r) {
		return wire.Command{Op: wire.Evict, Extras: &wire.Extras{Target: p.id, By: r.By, Reason: r.Reason}}
	}
	if p.remote || errors.Is(cause, errs.ErrSessionExpired) {
		for c := range p.claims.all() {
			if m := c.more.Load(); m != nil && m.Delay+m.MinHold > 0 {
				return wire.Command{Op: wire.Evict, Extras: &wire.Extras{Target: p.id}}
			}
		}
	}
	return wire.Command{Op: wire.Close, Session: p.id.Seq}
}
