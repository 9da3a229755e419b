package lockfsm

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// NumberedLevel is the feature level from which the rules of this file decide the calls of hosted sessions. Entries
// before it are replayed by those of hosted.go.
const NumberedLevel = 10

// A hostedCall is an OnBehalf command for a live session, while it is applied.
type hostedCall struct {
	*wire.Command
	f       *FSM
	speaker uint64
	id      sessions.ID
	state   *hostedState
	at      int64
}

// serveHosted is onBehalf from NumberedLevel on.
func (f *FSM) serveHosted(speaker uint64, at int64, c *wire.Command) (hold uint64, why Cause) {
	id := c.More.Who
	if !f.isHosted(id) || f.registry.Session(id) == nil {
		return 0, causeSession
	}
	x := hostedCall{c, f, speaker, id, f.hostedState(id), at}
	op := wire.Op(c.More.What)
	switch {
	case op == wire.Cancel: // a handler's own doing, and no sign of life from the caller
		x.cancel()
		return 0, 0
	case x.state.used == nil && len(x.state.lost) > 0 && op != wire.Release && op != wire.Close:
		return 0, CauseRevoked // a lease would speak for the lost hold too, and a refusal is all that this caller understands
	}
	f.renew(id.Replica, id.Epoch, f.registry.Process(id.Replica, id.Epoch).Renewal+1)
	switch op {
	case wire.Close:
		f.end([]*sessions.Session{f.registry.Close(id)}, CauseClosed, "", at)
	case wire.Renew:
		x.renew()
	case wire.Take, wire.Rejoin:
		return x.take(op == wire.Take)
	case wire.Release:
		return 0, x.release()
	}
	return 0, 0
}

// claim returns the claim that the command names by name and number, or nil.
func (x *hostedCall) claim() *queue.Claim { return x.f.table.named(x.id, x.Name, x.Hold) }

func (x *hostedCall) take(mayBegin bool) (hold uint64, why Cause) {
	f, numbered := x.f, x.state.used != nil
	own := x.claim()
	if !numbered {
		own = f.table.of(x.id, x.Name)
	}
	if own != nil && mayBegin && x.state.lapses[own.Seq].Abandoned && !x.repeats(own) {
		f.giveBack(x.id, x.at, &wire.Command{Op: wire.Cancel, Lock: Hash(x.Name), Hold: own.Seq})
		own = nil
	}
	switch {
	case own != nil && (own.Mode != queue.Mode(x.Mode) || uint64(own.Permits) != x.More.Permits):
		return 0, CauseMode
	case own != nil:
		if !numbered {
			f.markRepeated(own, x.Name)
		}
		hold = own.Seq
	case !mayBegin:
		return 0, CauseGone
	case numbered && !x.state.used.Use(x.Hold):
		return 0, CauseEnded
	case len(x.state.lost) >= wire.MaxLost:
		return 0, CauseQueueFull
	default:
		if hold, why = x.begin(); why != 0 {
			return 0, why
		}
	}
	x.keep(hold, x.speaker, x.More.Call)
	return hold, 0
}

// repeats reports whether the command asks for a claim on the same terms.
func (x *hostedCall) repeats(own *queue.Claim) bool {
	var delay time.Duration
	if own.Terms != nil {
		delay = own.Terms.Delay
	}
	m := x.More
	return own.Mode == queue.Mode(x.Mode) && uint64(own.Permits) == m.Permits && delay == termOf(m.Delay) && own.Value == m.Value
}

// begin makes a new claim, under its caller's number if there is one.
func (x *hostedCall) begin() (hold uint64, why Cause) {
	p := x.f.registry.Process(x.id.Replica, x.id.Epoch)
	highest := p.Claimed
	if x.state.used != nil { // the window has shown that the number is new, although a higher one may have overtaken it
		p.Claimed = x.Hold - 1
	}
	take := hostedTake(x.Command, p.Claimed+1)
	why = x.f.take(x.id, x.at, &take)
	p.Claimed = max(p.Claimed, highest)
	return take.Hold, why
}

// keep restarts the lapse of a wait, or of a hold in a slot. A strict hold needs none: it lasts as long as its session.
func (x *hostedCall) keep(hold, replica, call uint64) {
	f := x.f
	f.halt(TimeID{x.id, hold, Await}) // of a wait from before NumberedLevel
	f.endLapse(x.id, hold)
	own := f.table.named(x.id, x.Name, hold)
	if own == nil || own.Holds() && !f.inSlot {
		return
	}
	d := f.registry.Session(x.id).TTL
	if f.inSlot {
		d = sessions.Lease(d).Truncate(time.Millisecond)
	}
	f.beginLapse(x.id, wire.Lapse{Hold: hold, Name: strings.Clone(x.Name), For: d, Replica: replica, Call: call})
}

func (x *hostedCall) renew() {
	if x.claim() != nil {
		if l := x.state.lapses[x.Hold]; !l.Abandoned {
			x.keep(x.Hold, l.Replica, l.Call)
		}
	}
	if d := termOf(x.More.Delay); d > 0 {
		d = max(d, x.state.lapses[0].For) // the caller may count on the one that runs
		x.f.endLapse(x.id, 0)
		x.f.beginLapse(x.id, wire.Lapse{For: d})
	}
}

func (x *hostedCall) release() Cause {
	if x.state.used != nil {
		x.state.used.Use(x.Hold) // the Acquire may still be on its way
	}
	if x.claim() == nil {
		x.state.lost = slices.DeleteFunc(x.state.lost, func(l wire.LostHold) bool { return l.Hold == x.Hold && l.Name == x.Name })
		return CauseGone
	}
	x.giveBack(wire.Release)
	return 0
}

func (x *hostedCall) giveBack(op wire.Op) {
	x.f.giveBack(x.id, x.at, &wire.Command{Op: op, Lock: Hash(x.Name), Hold: x.Hold})
}

// cancel ends what a call has asked for, since its time is over or its caller has gone.
func (x *hostedCall) cancel() {
	own, gone := x.claim(), !x.Wait
	l := x.state.lapses[x.Hold]
	superseded := l.Call != 0 && (l.Replica != x.speaker || l.Call != x.Limit) // a later call has asked for the claim
	switch {
	case own == nil, gone && x.state.used != nil:
	case own.Holds():
		if gone && !own.Is(queue.Repeated) { // else a caller may have been told of the grant
			x.giveBack(wire.Cancel)
		}
	case superseded && (gone || x.state.used != nil):
	case !superseded && (!gone || l.Hold == 0):
		x.giveBack(wire.Cancel)
	case !l.Abandoned: // also if this call tells its caller that the wait is over: the later one may be dead
		x.f.endLapse(x.id, x.Hold)
		l.Abandoned, l.For = true, min(abandonedGrace, l.For)
		x.f.beginLapse(x.id, l)
	}
}

// named returns the claim that a session has under a number, for a look, if it is on this name.
func (t *table) named(id sessions.ID, name string, seq uint64) *queue.Claim {
	c := t.claim(id, name, seq)
	switch {
	case c == nil:
	case c.Queue() != nil && c.Queue().Name == name:
		return c
	case c.Queue() == nil && t.nameAt(t.held(t.byID[id], Hash(name), seq)) == name:
		return c
	}
	return nil
}
