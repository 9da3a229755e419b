package quorumlock

import (
	"context"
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
