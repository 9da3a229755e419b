package lockfsm

import (
	"math"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A hosted session belongs to a process that does not run this library. Any replica speaks for it, and several
// may at once: so it has no batches of its own, and what is done for it stands in the batches of the replicas. Unless
// it is numbered, it has at most one claim on a name. A caller that does not know what came of its call repeats it, and finds its
// hold or its place in the queue. The argument is in docs/design/clients.md.

// isHosted reports whether id belongs to a live hosted client.
func (f *FSM) isHosted(id sessions.ID) bool { return wire.IsHosted(id) && f.isClient(id) }

// openHosted opens the only session of a new hosted client. With several groups, the first one gives the number.
func (f *FSM) openHosted(at int64, c *wire.Command) Cause {
	f.enrol(c, wire.HostedEpoch)
	id := sessions.ID{Replica: f.clientNumbers[c.More.Storage], Epoch: wire.HostedEpoch, Seq: 1}
	if f.registry.Process(id.Replica, id.Epoch) == nil {
		return CauseStranger
	}
	if f.registry.Session(id) == nil {
		f.open(id, at, c)
		if c.Op == wire.OpenNumbered {
			f.hostedState(id).used = new(wire.Window)
		}
	}
	return 0
}

// onBehalf does something for a hosted session, which renews it. Of a request for a lock, it returns the number of
// the claim.
func (f *FSM) onBehalf(speaker uint64, at int64, c *wire.Command) (hold uint64, why Cause) {
	if f.level >= NumberedLevel {
		return f.serveHosted(speaker, at, c)
	}
	id := c.More.Who
	if !f.isHosted(id) || f.registry.Session(id) == nil {
		return 0, causeSession
	}
	f.renew(id.Replica, id.Epoch, f.registry.Process(id.Replica, id.Epoch).Renewal+1)
	own := f.table.of(id, c.Name)
	end := wire.Command{Op: wire.Op(c.More.What), Lock: Hash(c.Name)}
	switch end.Op {
	case wire.Close:
		f.end([]*sessions.Session{f.registry.Close(id)}, CauseClosed, "", at)
	case wire.Renew:
		if own != nil && own.Seq == c.Hold {
			f.await(own)
		}
	case wire.Take:
		if own != nil {
			return f.repeat(own, c)
		}
		return f.takeHosted(id, at, c)
	case wire.Release:
		if own == nil || own.Seq != c.Hold {
			return 0, CauseGone
		}
		end.Hold = own.Seq
		f.giveBack(id, at, &end)
	case wire.Cancel:
		if own == nil || own.Seq != c.Hold || own.Holds() && (c.Wait || own.Is(queue.Repeated)) {
			break // it is no longer there, or another call may have told its caller of the grant
		}
		end.Hold = own.Seq
		f.giveBack(id, at, &end)
	}
	return 0, 0
}

func (f *FSM) takeHosted(id sessions.ID, at int64, c *wire.Command) (hold uint64, why Cause) {
	take := hostedTake(c, f.registry.Process(id.Replica, id.Epoch).Claimed+1)
	if why = f.take(id, at, &take); why != 0 {
		return 0, why
	}
	f.await(f.table.of(id, c.Name))
	return take.Hold, 0
}

// hostedTake returns the take that a command for a hosted session asks for.
func hostedTake(c *wire.Command, hold uint64) wire.Command {
	m := c.More
	return wire.Command{Op: wire.Take, Hold: hold, Mode: c.Mode, Wait: c.Wait, Limit: c.Limit,
		More: &wire.More{Names: []string{c.Name}, MaxWaits: math.MaxUint64, Permits: m.Permits, Of: m.Of, Delay: m.Delay, Value: m.Value}}
}

// repeat has a call find what an earlier one has asked for. From then on, neither may take it back because its
// caller has gone.
func (f *FSM) repeat(own *queue.Claim, c *wire.Command) (hold uint64, why Cause) {
	if own.Mode != queue.Mode(c.Mode) || uint64(own.Permits) != c.More.Permits {
		return 0, CauseMode
	}
	f.markRepeated(own, c.Name)
	f.await(own)
	return own.Seq, 0
}

func (f *FSM) markRepeated(own *queue.Claim, name string) {
	if !own.Is(queue.Repeated) {
		l := f.table.edit(f.table.seek(Hash(name), name))
		if own.Queue() == nil { // it was a record
			own = l.Alone()
		}
		own.State |= queue.Repeated
	}
}

// await lets the time run anew after which the wait of a hosted session ends, if no replica speaks for it any more.
func (f *FSM) await(c *queue.Claim) {
	if c == nil || c.Holds() {
		return
	}
	id := TimeID{c.Session, c.Seq, Await}
	f.halt(id)
	f.run(id, runningTime{claim: c, d: f.registry.Session(c.Session).TTL})
}

// of returns the claim that a hosted session has on a name, for a look, or nil.
func (t *table) of(id sessions.ID, name string) *queue.Claim { return t.ofUsing(id, name, t.search) }

// ofUsing is of with the caller's way to get an index: a reader may not build one.
func (t *table) ofUsing(id sessions.ID, name string, index func(*queue.Queue) *queueIndex) *queue.Claim {
	m, s := t.byID[id], t.seek(Hash(name), name)
	switch {
	case m == 0 || s.free():
		return nil
	case s.queue == nil:
		x := &t.page[s.page].records[s.slot]
		if x.member != m {
			return nil
		}
		c := t.claimOf(x)
		c.Token = x.token
		return &c
	}
	return hostedClaim(s.queue, &t.members[m], index)
}

// Hosted returns the claim of a hosted session on a name, or nil.
func (v View) Hosted(id sessions.ID, name string) *queue.Claim {
	return v.f.table.ofUsing(id, name, v.f.table.built)
}
