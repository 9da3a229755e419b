package lockservice

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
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

func (g *serviceGroup) hosted(s hostedSession, which link.Claim) (own hostedClaim) {
	g.Machine.View(func(state lockfsm.View) {
		var c *queue.Claim
		if s.numbered {
			c = state.NumberedClaim(s.id, which.Name, which.Number)
		} else {
			c = state.ServiceClaim(s.id, which.Name)
		}
		if c != nil {
			own = hostedClaim{c.Seq, c.Token, machine.Permits(c.Slots), c.Mode == queue.Shared, c.Is(queue.Tries), state.Abandoned(s.id, c.Seq)}
		}
	})
	return own
}

// newAcquire checks the arguments of an acquire, and finds its session.
func (h hosting) newAcquire(
	ctx context.Context, secret string, c link.Claim, wait time.Duration, options []session.AcquireOption,
) (x *hostedCall, err error) {
	x = &hostedCall{srv: h.srv, relay: h.relay, number: c.Number, begun: h.srv.LeaseClock()}
	x.until = x.begun + wait
	if x.request, err = h.srv.local.Manager.CheckAcquire(ctx, []string{c.Name}, options); err != nil {
		return nil, err
	}
	if x.session, err = h.find(ctx, secret); err != nil {
		return nil, err
	}
	return x, x.session.check(c.Number)
}

// acquire serves an acquire from this service's state. op is wire.Take or wire.Rejoin.
func (h hosting) acquire(ctx context.Context, op wire.Op, x *hostedCall) (link.Grant, error) {
	if x.use = h.use(x.session, false); x.use == nil {
		return link.Grant{}, errNotHosted
	}
	x.group = h.srv.groupOf(x.request.Name)
	x.listen()
	defer x.leave()
	return x.acquire(ctx, op)
}

// A hostedCall is an acquire of a hosted session that is under way here.
type hostedCall struct {
	srv     *service
	group   *serviceGroup
	session hostedSession
	use     *hostedUse
	request session.AcquireArgs
	number  uint64              // the caller's; 0 for none
	news    chan struct{}       // has a token when something was done to the session's claim
	counted *tenant.Reservation // what its guest's quotas have of it until the session has a claim; Env.Mu guards it

	relay      *proc.Broadcast // see hosting
	relayAlive <-chan struct{} // closed at the relay's first entry after a renewal fell due; nil while none is due

	asked    spoken // by which it made or found the claim
	timedOut bool   // it has asked to end the wait

	// All are by the trust clock.
	begun time.Duration // when the call came
	until time.Duration // it does not wait for longer
	sent  time.Duration // when the session was renewed last, in all groups
}

func (x *hostedCall) listen() {
	x.news = make(chan struct{}, 1)
	x.srv.Mu.Lock()
	defer x.srv.Mu.Unlock()
	x.use.calls[x.claim()] = append(x.use.calls[x.claim()], x)
}

func (x *hostedCall) leave() {
	x.srv.Mu.Lock()
	defer x.srv.Mu.Unlock()
	x.uncountLocked()
	rest := slices.DeleteFunc(x.use.calls[x.claim()], func(other *hostedCall) bool { return other == x })
	if x.use.calls[x.claim()] = rest; len(rest) == 0 {
		delete(x.use.calls, x.claim())
	}
	x.srv.forgetHostedLocked(x.session.id.Replica)
}

func (x *hostedCall) claim() link.Claim { return link.Claim{Name: x.request.Name, Number: x.number} }

func (x *hostedCall) look() hostedClaim { return x.group.hosted(x.session, x.claim()) }

// acquire asks for the lock once, and looks in the state machine for what comes of it. If the claim ends, so does the call:
// the caller may have had its answer from another replica, and have released the lock.
func (x *hostedCall) acquire(ctx context.Context, op wire.Op) (link.Grant, error) {
	if err := x.count(); err != nil {
		return link.Grant{}, x.request.Refused(err)
	}
	err := x.ask(ctx, op)
	if errors.Is(err, errs.ErrSessionExpired) {
		err = errNotHosted
	} else if err == errHeld && op == wire.Rejoin {
		err = ErrDelayed
	}
	for err == nil {
		own := x.look()
		switch {
		case ctx.Err() != nil: // there is nobody to be told
			err = fmt.Errorf("acquire %q: %w", x.request.Name, x.group.NoAnswer(ctx.Err()))
		case own.seq != x.asked.hold && x.group.Level() < lockfsm.NumberedLevel && x.srv.LeaseClock() < x.until:
			if err = x.count(); err != nil { // under the former rules, the late cancel of another call ends the wait
				return link.Grant{}, x.request.Refused(err)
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
			if lease, err = x.srv.tier.grantLease(ctx, x); err == nil {
				return link.Grant{Token: own.token, Slots: own.slots, Lease: lease}, nil
			}
		case x.session.numbered && x.srv.LeaseClock() >= x.due() && (own.tries || x.srv.LeaseClock() < x.until):
			return link.Grant{Waiting: true}, x.refused(errHeld)
		default:
			err = x.wait(ctx, own)
		}
	}
	if x.asked.hold != 0 && !x.session.numbered {
		x.group.Revert(x.session.cancel(x.request.Name, x.asked))
	}
	return link.Grant{}, x.refused(err)
}

var errHeld = &hostedRefusal{lockfsm.CauseHeld}

// ask makes or finds the claim, and renews the session.
func (x *hostedCall) ask(ctx context.Context, op wire.Op) error {
	o := &x.request.Options
	c := x.session.about(op, x.request.Name, x.number)
	c.Mode, c.Wait, c.Limit = uint8(o.Mode), x.until > x.begun, uint64(o.MaxQueue)
	c.Extras.Permits, c.Extras.Total, c.Extras.Delay, c.Extras.Value = uint64(o.Permits), uint64(o.Limit), session.Milliseconds(o.Delay), o.Value
	x.sent, x.relayAlive = x.srv.LeaseClock(), nil
	said, err := x.srv.speakInAll(ctx, x.session, x.group, c)
	if said.hold != 0 { // also if the session is over in another group, or there is no answer from there
		x.asked = said
	}
	if no, ok := err.(*hostedRefusal); ok && no.why == lockfsm.CauseNotFound { // there was nothing to rejoin
		return errHeld
	}
	return err
}

// ended is the error of a call whose claim has ended without a grant.
func (x *hostedCall) ended() error {
	if _, live := x.srv.lostHolds(x.session); !live {
		return x.request.Refused(errs.ErrSessionExpired)
	}
	return x.refused(errHeld)
}

// due is when the session is to be renewed. The call of a numbered session returns then: only its caller may do that.
func (x *hostedCall) due() time.Duration {
	every := sessions.RenewEvery(x.session.ttl)
	if x.relay != nil && !x.session.numbered { // it then waits for the relay's own renewal, which must not come just too early
		every /= 2
	}
	return x.sent + every
}

// mayRenew reports whether a renewal that is due may be sent. The link of a relay that has crashed stays open until a
// timeout, so a relayed wait is renewed only when the relay is heard from.
func (x *hostedCall) mayRenew() bool {
	if x.relay == nil {
		return true
	}
	if x.relayAlive == nil {
		x.relayAlive = x.relay.Wait()
	}
	return proc.IsClosed(x.relayAlive)
}

// wait waits for news, and does what is due: it ends the wait when its time is over, and renews a session without numbers
// with its wait. One that only tries waits for the word of a process that may have the lock idle.
func (x *hostedCall) wait(ctx context.Context, own hostedClaim) error {
	now := x.srv.LeaseClock()
	switch {
	case now >= x.until && !own.tries:
		c := x.session.cancel(x.request.Name, x.asked)
		c.Wait = true // if it was granted at this moment, there is somebody to be told
		x.timedOut = true
		_, err := x.group.speak(ctx, c)
		return err
	case now >= x.due() && !x.session.numbered && x.mayRenew():
		_, err := x.srv.speakInAll(ctx, x.session, x.group, x.session.about(wire.Renew, x.request.Name, own.seq))
		if err == nil {
			x.sent, x.relayAlive = now, nil
		}
		return err
	}
	pause := x.due() - now
	switch {
	case x.relayAlive != nil:
		pause = x.session.ttl
	case !x.session.numbered:
		pause = x.srv.untilRound(x.session.ttl, pause)
	}
	if !own.tries {
		pause = min(pause, x.until-now)
	}
	if !x.srv.Sleep(pause, x.news, ctx.Done(), x.relayAlive) {
		return x.srv.Err()
	}
	return nil
}

// undoLocked takes back what came of a command for a hosted session whose caller has gone. Env.Mu is held.
func (g *serviceGroup) undoLocked(c *wire.Command, hold uint64) {
	if c.Op != wire.OnBehalf {
		g.srv.tier.undoOpenLocked(g, c)
	} else if hold != 0 && c.Hold == 0 { // a numbered claim is its caller's to end
		g.RevertLocked(hostedSession{id: c.Extras.Target}.cancel(c.Name, spoken{hold, c.Extras.Call}))
	}
}

// refused is the error of a call that did not get the lock.
func (x *hostedCall) refused(err error) error {
	no, ok := err.(*hostedRefusal)
	if !ok {
		return err
	}
	name := x.request.Name
	err = x.request.Refused(no.Unwrap())
	x.group.Machine.View(func(state lockfsm.View) {
		switch no.why {
		case lockfsm.CauseEnded:
			err = errClaimEnded(name, x.number)
		case lockfsm.CauseHeld:
			err = machine.HeldError(state, name, protocol.MaxHoldersReported)
		case lockfsm.CauseMode, lockfsm.CauseLimit:
			if l := state.Queue(name); l != nil {
				err = &locktype.ModeError{
					Name: name, Mode: machine.ModeOf(l), Limit: int(l.Limit()),
					AskedMode: x.request.Options.Mode, AskedLimit: x.request.Options.Limit,
				}
			}
		}
	})
	return err
}

func errClaimEnded(name string, number uint64) error {
	return fmt.Errorf("acquire %q, number %d: %w", name, number, link.ErrClaimEnded)
}
