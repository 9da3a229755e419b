package quorumlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// hostedLevel is the lowest feature level that knows hosted sessions.
const hostedLevel = 7

func init() {
	link.HostSessions = func(node any, caller *link.Caller) link.Hosting { return hosting{node.(*Node), caller} }
}

// hosting serves sessions of processes that do not run this library. This replica counts what they use, and keeps nothing
// else of them: each call finds in the state machine what earlier ones have left, whichever replica they came to. The
// argument is in docs/design/hosted-sessions.md.
type hosting struct {
	n      *Node
	caller *link.Caller
}

// A hostedSession is one of them, as the state machine has it.
type hostedSession struct {
	id    sessions.ID
	ttl   time.Duration
	owner string
}

// Open implements link.Hosting, as all of the methods below.
func (h hosting) Open(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	n := h.n
	ttl = cmp.Or(ttl, n.opts.SessionTTL).Truncate(time.Millisecond)
	if err := checkTTL(ttl, n.opts.ElectionTimeout); err != nil {
		value, rule, _ := strings.Cut(err.Error(), ": ")
		return "", 0, &InvalidError{"TTL", value, rule}
	}
	if !wire.ValidText(owner, MaxOwnerLen) {
		return "", 0, &InvalidError{"Owner", shortened(owner), fmt.Sprintf("must be UTF-8 of at most %d bytes", MaxOwnerLen)}
	}
	if err := h.enter(ctx); err != nil {
		return "", 0, err
	}
	secret := rand.Text()
	s, err := h.open(ctx, wire.Command{Op: wire.OpenHosted, TTL: milliseconds(ttl), Owner: owner, More: &wire.More{Storage: h.key(secret)}})
	if h.use(s, true); err != nil {
		return "", 0, err
	}
	return secret, sessions.Trust(ttl), nil
}

// open opens a session in every group. The first one gives the client its number. If one of them does not, nothing is left
// in the others.
func (h hosting) open(ctx context.Context, c wire.Command) (s hostedSession, err error) {
	for i, g := range h.n.groups {
		if err = g.canHost(ctx); err == nil {
			c.Replica = s.id.Replica
			err = g.openHosted(ctx, c)
		}
		if err != nil {
			for _, before := range h.n.groups[:i] {
				before.takeBack(s.about(wire.Close, "", 0))
			}
			return hostedSession{}, err
		}
		s.id = g.client(c.More.Storage)
		s.id.Seq = 1
	}
	return s, nil
}

// openHosted opens a session in one group, under a new client number if c has none.
func (g *group) openHosted(ctx context.Context, c wire.Command) error {
	if c.Replica != 0 {
		_, err := g.speak(ctx, c)
		return err
	}
	for {
		var expected uint64
		expected, c.Replica = g.nextClient()
		_, err := g.speak(ctx, c)
		if refusal, ok := errors.AsType[*hostedRefusal](err); !ok || refusal.why != lockfsm.CauseStranger {
			return err
		}
		if next, _ := g.nextClient(); next == expected { // else another client took the number first
			return err
		}
	}
}

// use returns what is counted of a session here, or nil if it has ended. If it is new, its guest has a place for it already.
func (h hosting) use(s hostedSession, isNew bool) (u *hostedUse) {
	n, first := h.n, false
	n.groups[0].fsm.view(func(state lockfsm.View) {
		n.mu.Lock()
		defer n.mu.Unlock()
		g := n.guestLocked(h.caller)
		u = n.hosted[s.id.Replica]
		if first = u == nil && state.Registry().Session(s.id) != nil; first {
			u = &hostedUse{tally: g.newTally(), opened: isNew, calls: make(map[string][]*hostedCall)}
			if n.hosted == nil {
				n.hosted = make(map[uint64]*hostedUse)
			}
			n.hosted[s.id.Replica] = u
			g.served++
		} else if isNew {
			g.opened--
			n.forgetGuestLocked(g)
		}
	})
	if first && !isNew && u.quotas != nil {
		for _, g := range n.groups {
			g.fsm.change(func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				g.recountHostedLocked(s.id.Replica)
			})
		}
	}
	return u
}

// canHost returns nil if all replicas know hosted sessions. This one may have to catch up first.
func (g *group) canHost(ctx context.Context) error {
	if g.n.up != nil {
		return ErrNotReplica
	}
	if g.level() >= hostedLevel {
		return nil
	}
	if err := g.consult(ctx); err != nil {
		return err
	}
	return g.awaitLevel(ctx, hostedLevel, "sessions over the wire")
}

// key is what the state machine knows a hosted session by. It is never that of a client, which has a secret too, and
// another one for each caller.
func (h hosting) key(secret string) [16]byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "hosted session %q of %q", secret, h.caller.Name))
	return [16]byte(sum[:16])
}

// speak has the cluster do something for a hosted session. It returns which claim that was about.
func (g *group) speak(ctx context.Context, c wire.Command) (hold uint64, err error) {
	for {
		more := *c.More
		c.More = &more
		a, err := g.exchange(ctx, c.Name, c)
		switch {
		case err != nil:
			return 0, err
		case a.why == 0:
			return a.hold, nil
		case a.why != lockfsm.CauseGap: // or the answer was lost
			return 0, &hostedRefusal{a.why}
		}
	}
}

// A hostedRefusal is the state machine's answer to a hosted session.
type hostedRefusal struct{ why lockfsm.Cause }

func (r *hostedRefusal) Error() string { return errorOf(r.why).Error() }
func (r *hostedRefusal) Unwrap() error { return errorOf(r.why) }

// find returns a session. What this replica does not know may have been opened through another one a moment ago.
func (h hosting) find(ctx context.Context, secret string) (s hostedSession, err error) {
	if secret == "" {
		return s, &InvalidError{"session_id", `""`, "must be that of an open session"}
	}
	g := h.n.groups[0]
	if err := g.canHost(ctx); err != nil {
		return s, err
	}
	for late := range 2 {
		if late == 1 {
			if err := g.consult(ctx); err != nil {
				return s, err
			}
		}
		g.fsm.view(func(state lockfsm.View) {
			id := state.Client(h.key(secret))
			id.Seq = 1
			if known := state.Registry().Session(id); known != nil {
				s = hostedSession{id, known.TTL, known.Owner}
			}
		})
		if s.ttl != 0 {
			return s, nil
		}
	}
	return s, errNotHosted
}

var errNotHosted = fmt.Errorf("%w, was closed or never opened: open a new one", ErrSessionExpired)

// about is a command for the session.
func (s hostedSession) about(op wire.Op, name string, hold uint64) wire.Command {
	return wire.Command{Op: wire.OnBehalf, Name: name, Hold: hold, More: &wire.More{Who: s.id, What: uint8(op)}}
}

func (h hosting) KeepAlive(ctx context.Context, secret string) (time.Duration, error) {
	begun := h.n.trust()
	s, err := h.find(ctx, secret)
	if err != nil {
		return 0, err
	}
	h.n.later(h.n.untilRound(s.ttl, 0), ctx.Done())
	sent := h.n.trust()
	if _, err := h.n.speakInAll(ctx, s, nil, wire.Command{}); err != nil {
		return 0, err
	}
	return h.n.leaseOf(s, begun, sent), nil
}

// untilRound returns how long it is from a moment to come to the next round. Renewals of many sessions share an
// entry that way.
func (n *Node) untilRound(ttl, from time.Duration) time.Duration {
	round := min(ttl/32, n.opts.ElectionTimeout/8)
	return from + round - (n.age()+from)%round
}

// speakInAll does something for the session in one group, and renews it in all others: its caller has one lease for
// whatever it holds. It returns which claim the command was about.
func (n *Node) speakInAll(ctx context.Context, s hostedSession, in *group, c wire.Command) (hold uint64, err error) {
	err = atOnce(n.groups, func(g *group) (err error) {
		if g == in {
			hold, err = g.speak(ctx, c)
		} else {
			_, err = g.speak(ctx, s.about(wire.Renew, "", 0))
		}
		return err
	})
	return hold, err
}

// leaseOf returns for how long the caller may rely on the session, counted from before it sent a request that came when the call
// began. This replica sent the last renewal later. The owner of a slot can promise nothing beyond the time for which it owns that.
func (n *Node) leaseOf(s hostedSession, begun, sent time.Duration) time.Duration {
	lease := sessions.Trust(s.ttl) + trusted(sent-begun)
	if own := n.opts.slot; own != nil {
		now := n.trust()
		lease = max(min(lease, trusted(now-begun+own.left())), 0)
	}
	return lease
}

func (h hosting) Close(ctx context.Context, secret string) error {
	s, err := h.find(ctx, secret)
	if err != nil {
		return err
	}
	if h.n.fast != nil {
		h.closeInSlots(ctx, s, secret)
	}
	return atOnce(h.n.groups, func(g *group) error {
		_, err := g.speak(ctx, s.about(wire.Close, "", 0))
		return err
	})
}

func (h hosting) Release(ctx context.Context, secret, name string, token fencing.Token) error {
	if err := checkCall(ctx, name); err != nil {
		return err
	}
	s, err := h.find(ctx, secret)
	if err != nil {
		return err
	}
	if h.n.fast != nil && isFast(name) {
		_, err := h.askSlot(ctx, slotOf(name), s, secret, hostedQuestion{Op: wire.Release, Lock: name, Token: token})
		return err
	}
	g := h.n.groupOf(name)
	for late := range 2 { // this replica may have to see first what came to another one a moment ago
		if late == 1 {
			if err := g.consult(ctx); err != nil {
				return err
			}
		}
		own := g.hosted(s, name)
		if own.seq == 0 || token != 0 && token != own.token {
			continue
		}
		if _, err := g.speak(ctx, s.about(wire.Release, name, own.seq)); !errors.Is(err, ErrNotHeld) {
			return err
		}
	}
	return fmt.Errorf("release %q, token %s: %w", name, token, ErrNotHeld)
}

// hostedPage is how many locks a caller is shown at once.
const hostedPage = 1000

func (h hosting) Page(ctx context.Context, prefix, after string) (any, error) {
	if h.n.up != nil {
		return nil, ErrNotReplica
	}
	page := make([]LockInfo, 0, hostedPage)
	for l, err := range h.n.listAfter(ctx, prefix, after) {
		if err != nil {
			return nil, err
		}
		if page = append(page, l); len(page) == hostedPage {
			break
		}
	}
	return page, nil
}

// A hostedClaim is what a hosted session has on a name. The zero one is nothing.
type hostedClaim struct {
	seq   uint64
	token fencing.Token // 0 while it waits
	slots []int
	tries bool
}

func (g *group) hosted(s hostedSession, name string) (own hostedClaim) {
	g.fsm.view(func(state lockfsm.View) {
		if c := state.Hosted(s.id, name); c != nil {
			own = hostedClaim{c.Seq, c.Token, intsOf(c.Slots), c.Is(queue.Tries)}
		}
	})
	return own
}

func (h hosting) Acquire(ctx context.Context, secret, name string, wait time.Duration, options any) (link.Grant, error) {
	n := h.n
	x := hostedCall{n: n, begun: n.trust()}
	r, err := n.checkRequest(ctx, []string{name}, options.([]AcquireOption))
	if err != nil {
		return link.Grant{}, err
	}
	if x.session, err = h.find(ctx, secret); err != nil {
		return link.Grant{}, err
	}
	if n.fast != nil && isFast(name) {
		o := &r.options
		return h.askSlot(ctx, slotOf(name), x.session, secret, hostedQuestion{Op: wire.Take, Lock: name, Wait: wait,
			Mode: o.mode, Permits: o.permits, Limit: o.limit, MaxQueue: o.maxQueue, Delay: o.delay, Value: o.value})
	}
	if x.use = h.use(x.session, false); x.use == nil {
		return link.Grant{}, errNotHosted
	}
	x.group, x.request, x.until = n.groupOf(name), r, x.begun+wait
	x.listen()
	defer x.leave()
	return x.acquire(ctx)
}

// A hostedCall is an acquire of a hosted session that is under way here.
type hostedCall struct {
	n       *Node
	group   *group
	session hostedSession
	use     *hostedUse
	request request
	news    chan struct{} // has a token when something was done to the session's claim
	counted *claim        // what its guest's quotas have of it until the session has a claim; n.mu guards it

	// All are by the trust clock.
	begun time.Duration // when the call came
	until time.Duration // it does not wait for longer
	sent  time.Duration // when the session was renewed last, in all groups
}

func (x *hostedCall) listen() {
	x.news = make(chan struct{}, 1)
	x.n.mu.Lock()
	defer x.n.mu.Unlock()
	x.use.calls[x.request.name] = append(x.use.calls[x.request.name], x)
}

func (x *hostedCall) leave() {
	x.n.mu.Lock()
	defer x.n.mu.Unlock()
	x.uncountLocked()
	rest := slices.DeleteFunc(x.use.calls[x.request.name], func(other *hostedCall) bool { return other == x })
	if x.use.calls[x.request.name] = rest; len(rest) == 0 {
		delete(x.use.calls, x.request.name)
	}
	x.n.forgetHostedLocked(x.session.id.Replica)
}

// acquire asks for the lock, and looks in the state machine for what comes of it.
func (x *hostedCall) acquire(ctx context.Context) (link.Grant, error) {
	for {
		if err := x.count(); err != nil {
			return link.Grant{}, x.request.refused(err)
		}
		x.sent = x.n.trust()
		hold, err := x.n.speakInAll(ctx, x.session, x.group, x.command())
		if err != nil {
			if hold != 0 { // the session is over in another group, or there is no answer from there
				x.group.takeBack(x.session.about(wire.Cancel, x.request.name, hold))
			}
			return link.Grant{}, x.refused(err)
		}
		own := x.group.hosted(x.session, x.request.name)
		for ; own.seq == hold && own.token == 0; own = x.group.hosted(x.session, x.request.name) {
			if err = x.wait(ctx, own); err != nil {
				break
			}
		}
		switch {
		case ctx.Err() != nil: // there is nobody to be told
			x.group.takeBack(x.session.about(wire.Cancel, x.request.name, hold))
			return link.Grant{}, fmt.Errorf("acquire %q: %w", x.request.name, x.group.noAnswer(ctx.Err()))
		case err != nil:
			return link.Grant{}, x.refused(err)
		case own.seq == hold && own.token != 0: // any other claim may be taken back by the call that made it
			return link.Grant{Token: own.token, Slots: own.slots, Lease: x.n.leaseOf(x.session, x.begun, x.sent)}, nil
		case x.n.trust() >= x.until:
			return link.Grant{}, x.refused(&hostedRefusal{lockfsm.CauseHeld})
		}
	}
}

// takeBack has the cluster cancel what a call has asked for whose caller has gone. Nobody waits for that.
func (g *group) takeBack(c wire.Command) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if g.n.failed == nil {
		g.proposer.say(c)
	}
}

// undoLocked takes back what came of a command for a hosted session whose caller has gone. n.mu is held.
func (g *group) undoLocked(c *wire.Command, hold uint64) {
	if c.Op == wire.OpenHosted && g.n.opts.slot == nil { // in a slot, another call may have opened the same one
		s := hostedSession{id: g.fsm.viewLocked().Client(c.More.Storage)}
		s.id.Seq = 1
		g.proposer.say(s.about(wire.Close, "", 0))
	} else if hold != 0 {
		g.proposer.say(hostedSession{id: c.More.Who}.about(wire.Cancel, c.Name, hold))
	}
}

func (x *hostedCall) command() wire.Command {
	o := &x.request.options
	c := x.session.about(wire.Take, x.request.name, 0)
	c.Mode, c.Wait, c.Limit = uint8(o.mode), x.until > x.begun, uint64(o.maxQueue)
	c.More.Permits, c.More.Of, c.More.Delay, c.More.Value = uint64(o.permits), uint64(o.limit), milliseconds(o.delay), o.value
	return c
}

// wait waits for news, and does what is due: it renews the session with its wait, since its caller is there, and
// ends the wait when its time is over. One that only tries waits for the word of a process that may have the lock idle.
func (x *hostedCall) wait(ctx context.Context, own hostedClaim) error {
	every := sessions.RenewEvery(x.session.ttl)
	now := x.n.trust()
	switch {
	case now >= x.until && !own.tries:
		c := x.session.about(wire.Cancel, x.request.name, own.seq)
		c.Wait = true // if it was granted at this moment, there is somebody to be told
		_, err := x.group.speak(ctx, c)
		return err
	case now-x.sent >= every:
		_, err := x.n.speakInAll(ctx, x.session, x.group, x.session.about(wire.Renew, x.request.name, own.seq))
		if err == nil {
			x.sent = now
		}
		return err
	}
	pause := x.n.untilRound(x.session.ttl, x.sent+every-now)
	if !own.tries {
		pause = min(pause, x.until-now)
	}
	if !x.n.later(pause, x.news, ctx.Done()) {
		return x.n.err()
	}
	return ctx.Err()
}

// refused is the error of a call that did not get the lock.
func (x *hostedCall) refused(err error) error {
	no, ok := err.(*hostedRefusal)
	if !ok {
		return err
	}
	name := x.request.name
	err = x.request.refused(no.Unwrap())
	x.group.fsm.view(func(state lockfsm.View) {
		switch no.why {
		case lockfsm.CauseHeld:
			err = heldError(state, nil, name)
		case lockfsm.CauseMode, lockfsm.CauseLimit:
			if l := state.Queue(name); l != nil {
				err = &ModeError{Name: name, Mode: modeOf(l), Limit: int(l.Limit()), AskedMode: x.request.options.mode, AskedLimit: x.request.options.limit}
			}
		}
	})
	return err
}
