package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A hostedClaim is a hold or a wait of a hosted session. The zero one is nothing.
type hostedClaim struct {
	seq   uint64
	token fencing.Token // 0 while it waits
	slots []int

	shared, tries bool
	abandoned     bool // it ends soon, unless a call rejoins it
}

func (g *serverGroup) hosted(s hostedSession, which link.Claim) (own hostedClaim) {
	g.fsm.view(func(state lockfsm.View) {
		var c *queue.Claim
		if s.numbered {
			c = state.NumberedClaim(s.id, which.Name, which.Number)
		} else {
			c = state.Hosted(s.id, which.Name)
		}
		if c != nil {
			own = hostedClaim{c.Seq, c.Token, intsOf(c.Slots), c.Mode == queue.Shared, c.Is(queue.Tries), state.Abandoned(s.id, c.Seq)}
		}
	})
	return own
}

func (h hosting) Acquire(ctx context.Context, secret, name string, wait time.Duration, options any) (link.Grant, error) {
	return h.AcquireClaim(ctx, secret, link.Claim{Name: name}, wait, options)
}

func (h hosting) AcquireClaim(ctx context.Context, secret string, c link.Claim, wait time.Duration, options any) (link.Grant, error) {
	return h.acquire(ctx, wire.Take, secret, c, wait, options)
}

// acquire serves a request by wire.Take or wire.Rejoin.
func (h hosting) acquire(ctx context.Context, op wire.Op, secret string, c link.Claim, wait time.Duration, options any) (link.Grant, error) {
	n := h.n
	x := hostedCall{n: n, number: c.Number, begun: n.trust()}
	r, err := n.local.holder.checkRequest(ctx, []string{c.Name}, options.([]AcquireOption))
	if err != nil {
		return link.Grant{}, err
	}
	if x.session, err = h.find(ctx, secret); err == nil {
		err = x.session.check(c.Number)
	}
	if err != nil {
		return link.Grant{}, err
	}
	if n.cfg.slots != nil && isFast(c.Name) {
		o := &r.options
		return h.askSlot(ctx, slotOf(c.Name), x.session, secret, x.begun, hostedQuestion{Op: wire.Take, Lock: c.Name, Number: c.Number, Wait: wait,
			Mode: o.mode, Permits: o.permits, Limit: o.limit, MaxQueue: o.maxQueue, Delay: o.delay, Value: o.value})
	}
	if x.use = h.use(x.session, false); x.use == nil {
		return link.Grant{}, errNotHosted
	}
	x.group, x.request, x.until = n.groupOf(c.Name), r, x.begun+wait
	x.listen()
	defer x.leave()
	return x.acquire(ctx, op)
}

// A hostedCall is an acquire of a hosted session that is under way here.
type hostedCall struct {
	n       *server
	group   *serverGroup
	session hostedSession
	use     *hostedUse
	request request
	number  uint64        // the caller's; 0 for none
	news    chan struct{} // has a token when something was done to the session's claim
	counted *charge       // what its guest's quotas have of it until the session has a claim; n.mu guards it

	asked    spoken // by which it made or found the claim
	timedOut bool   // it has asked to end the wait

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

func (x *hostedCall) look() hostedClaim {
	return x.group.hosted(x.session, link.Claim{Name: x.request.name, Number: x.number})
}

// acquire asks for the lock once, and looks in the state machine for what comes of it. If the claim ends, so does the call:
// the caller may have had its answer from another replica, and have released the lock.
func (x *hostedCall) acquire(ctx context.Context, op wire.Op) (link.Grant, error) {
	if err := x.count(); err != nil {
		return link.Grant{}, x.request.refused(err)
	}
	err := x.ask(ctx, op)
	if errors.Is(err, ErrSessionExpired) {
		err = errNotHosted
	} else if err == errHeld && op == wire.Rejoin {
		err = errDelayed
	}
	for err == nil {
		own := x.look()
		switch {
		case ctx.Err() != nil: // there is nobody to be told
			err = fmt.Errorf("acquire %q: %w", x.request.name, x.group.noAnswer(ctx.Err()))
		case own.seq != x.asked.hold && x.group.level() < lockfsm.NumberedLevel && x.n.trust() < x.until:
			if err = x.count(); err != nil { // under the former rules, the late cancel of another call ends the wait
				return link.Grant{}, x.request.refused(err)
			}
			err = x.ask(ctx, wire.Take)
		case own.seq != x.asked.hold: // any other claim may be taken back by the call that made it
			return link.Grant{}, x.ended()
		case x.timedOut && (own.token == 0 || own.abandoned): // a later call waits in this one's place, or did
			return link.Grant{Waiting: x.session.numbered}, x.refused(errHeld)
		case own.abandoned:
			err = x.ask(ctx, wire.Rejoin)
		case own.token != 0:
			var lease time.Duration
			if lease, err = x.lease(ctx); err == nil {
				return link.Grant{Token: own.token, Slots: own.slots, Lease: lease}, nil
			}
		case x.session.numbered && x.n.trust() >= x.due() && (own.tries || x.n.trust() < x.until):
			return link.Grant{Waiting: true}, x.refused(errHeld)
		default:
			err = x.wait(ctx, own)
		}
	}
	if x.asked.hold != 0 && !x.session.numbered {
		x.group.takeBack(x.session.cancel(x.request.name, x.asked))
	}
	return link.Grant{}, x.refused(err)
}

var errHeld = &hostedRefusal{lockfsm.CauseHeld}

// ask makes or finds the claim, and renews the session.
func (x *hostedCall) ask(ctx context.Context, op wire.Op) error {
	o := &x.request.options
	c := x.session.about(op, x.request.name, x.number)
	c.Mode, c.Wait, c.Limit = uint8(o.mode), x.until > x.begun, uint64(o.maxQueue)
	c.More.Permits, c.More.Of, c.More.Delay, c.More.Value = uint64(o.permits), uint64(o.limit), milliseconds(o.delay), o.value
	x.sent = x.n.trust()
	said, err := x.n.speakInAll(ctx, x.session, x.group, c)
	if said.hold != 0 { // also if the session is over in another group, or there is no answer from there
		x.asked = said
	}
	if no, ok := err.(*hostedRefusal); ok && no.why == lockfsm.CauseGone { // there was nothing to rejoin
		return errHeld
	}
	return err
}

// ended is the error of a call whose claim has ended without a grant.
func (x *hostedCall) ended() error {
	if _, live := x.n.lostHolds(x.session); !live {
		return x.request.refused(ErrSessionExpired)
	}
	return x.refused(errHeld)
}

// due is when the session is to be renewed. The call of a numbered session returns then: only its caller may do that.
func (x *hostedCall) due() time.Duration { return x.sent + sessions.RenewEvery(x.session.ttl) }

// wait waits for news, and does what is due: it ends the wait when its time is over, and renews a session without numbers
// with its wait. One that only tries waits for the word of a process that may have the lock idle.
func (x *hostedCall) wait(ctx context.Context, own hostedClaim) error {
	now := x.n.trust()
	switch {
	case now >= x.until && !own.tries:
		c := x.session.cancel(x.request.name, x.asked)
		c.Wait = true // if it was granted at this moment, there is somebody to be told
		x.timedOut = true
		_, err := x.group.speak(ctx, c)
		return err
	case now >= x.due() && !x.session.numbered:
		_, err := x.n.speakInAll(ctx, x.session, x.group, x.session.about(wire.Renew, x.request.name, own.seq))
		if err == nil {
			x.sent = now
		}
		return err
	}
	pause := x.due() - now
	if !x.session.numbered {
		pause = x.n.untilRound(x.session.ttl, pause)
	}
	if !own.tries {
		pause = min(pause, x.until-now)
	}
	if !x.n.later(pause, x.news, ctx.Done()) {
		return x.n.err()
	}
	return nil
}

// lease returns that of a grant. It counts from before the request, less an eighth of the wait for the caller's clock, so
// little or nothing may be left of it. Then the session is renewed once more, with a reprieve for what its TTL does not cover.
// That is at most the lease of twice the TTL, since a dead caller keeps all its locks for so long.
func (x *hostedCall) lease(ctx context.Context) (time.Duration, error) {
	n, s := x.n, x.session
	lease, waited, least := n.leaseOf(s, x.begun, x.sent), n.trust()-x.begun, sessions.Trust(s.ttl)/2
	if lease-waited >= least || s.numbered || n.cfg.slot != nil ||
		slices.ContainsFunc(n.groups, func(g *serverGroup) bool { return g.level() < lockfsm.NumberedLevel }) {
		return lease, nil
	}
	c, covered := s.about(wire.Renew, "", 0), sessions.Trust(s.ttl)
	margin := waited - trusted(waited)
	if reprieve := min((least+margin)*8/7+time.Millisecond, sessions.Lease(2*s.ttl)).Truncate(time.Millisecond); trusted(reprieve) > max(covered, margin) {
		c.More.Delay, covered = milliseconds(reprieve), trusted(reprieve)
	}
	_, err := n.speakInAll(ctx, s, nil, c)
	return trusted(waited) + covered, err
}

// undoLocked takes back what came of a command for a hosted session whose caller has gone. n.mu is held.
func (g *serverGroup) undoLocked(c *wire.Command, hold uint64) {
	if c.Op != wire.OnBehalf && g.n.cfg.slot == nil { // in a slot, another call may have opened the same one
		s := hostedSession{id: g.fsm.viewLocked().Client(c.More.Storage)}
		s.id.Seq = 1
		g.takeBackLocked(s.about(wire.Close, "", 0))
	} else if hold != 0 && c.Hold == 0 { // a numbered claim is its caller's to end
		g.takeBackLocked(hostedSession{id: c.More.Who}.cancel(c.Name, spoken{hold, c.More.Call}))
	}
}

// cancel is the command by which a call takes back what it has asked for.
func (s hostedSession) cancel(name string, asked spoken) wire.Command {
	c := s.about(wire.Cancel, name, asked.hold)
	c.Limit = asked.call
	return c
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
		case lockfsm.CauseEnded:
			err = errClaimEnded(name, x.number)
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

func errClaimEnded(name string, number uint64) error {
	return fmt.Errorf("acquire %q, number %d: %w", name, number, link.ErrClaimEnded)
}
