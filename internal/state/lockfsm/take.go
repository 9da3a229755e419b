package lockfsm

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// take is acquire in any mode, on any number of names, with any terms. It returns why nothing is left of it, if so.
func (f *FSM) take(id sessions.ID, at int64, c *wire.Command) Cause {
	e := Effect{Kind: Refused, Session: id, Hold: c.Hold, Name: c.More.Names[0]}
	switch {
	case f.table.member(id) == 0:
		e.Cause = causeSession
	case !f.registry.Number(id, c.Hold):
		e.Cause = causeRepeated
	default:
		if e.Cause = unfit(c); e.Cause == 0 {
			f.enterAll(&e, at, c)
		}
	}
	if e.Kind != 0 {
		f.emit(e)
	}
	return e.Cause
}

// unfit tells what is wrong with what is asked for, whoever holds what.
func unfit(c *wire.Command) Cause {
	m, mode := c.More, queue.Mode(c.Mode)
	switch {
	case !mode.Valid(), len(m.Names) > 1 && mode != queue.Exclusive:
		return CauseMode
	case mode != queue.Counted && (m.Permits > 0 || m.Of > 0):
		return CausePermits
	case mode == queue.Counted && (m.Permits == 0 || m.Permits > m.Of || m.Of > wire.MaxPermits):
		return CausePermits
	case c.Op == wire.Linger && (mode != queue.Exclusive || len(m.Names) > 1 || m.MaxHold > 0 || m.MinHold > 0):
		return CauseMode
	}
	return 0
}

// enterAll takes a place in the queue of every name, and with it the locks if they
// can be had, or does nothing of it and says why in e.
func (f *FSM) enterAll(e *Effect, at int64, c *wire.Command) {
	parts := make([]*queue.Claim, len(c.More.Names))
	spots := make([]spot, len(parts))
	for i, name := range c.More.Names {
		parts[i] = f.newClaim(e.Session, at, c)
		spots[i] = f.table.seek(Hash(name), name)
	}
	if plain := parts[0]; len(parts) == 1 && plain.Plain() && spots[0].queue == nil {
		f.enterPlain(e, at, c)
		return
	}
	if i, why := f.obstacle(spots, parts[0], c); why != 0 {
		e.Name, e.Cause = c.More.Names[i], why
		return
	}
	for i, p := range parts {
		if !c.Wait {
			p.State |= queue.Tries
		}
		// One after the other: what makes a queue of one name may move another.
		l := f.table.open(f.table.seek(spots[i].hash, c.More.Names[i]))
		if !l.InUse() {
			l.SetLimit(uint32(c.More.Of))
		}
		f.table.place(l, p)
	}
	if len(parts) > 1 {
		queue.Join(parts)
	}
	f.table.index(parts[0])
	e.Kind = 0
	for _, p := range parts {
		if !p.Holds() {
			f.promote(p.Queue(), at)
		}
	}
	for _, p := range parts {
		if !p.Holds() {
			f.recall(p.Queue())
			f.emit(Effect{Kind: Queued, Session: p.Session, Hold: p.Seq, Name: p.Queue().Name})
		}
	}
}

// enterPlain is enter for a take that asks for no more than an acquire.
func (f *FSM) enterPlain(e *Effect, at int64, c *wire.Command) {
	plain := *c
	plain.Name = c.More.Names[0]
	plain.Lock = Hash(plain.Name)
	if f.table.waits(e.Session) >= c.More.MaxWaits {
		plain.Limit = 0
	}
	f.enter(e, at, &plain)
}

func (f *FSM) newClaim(id sessions.ID, at int64, c *wire.Command) *queue.Claim {
	m := c.More
	claim := &queue.Claim{Session: id, Seq: c.Hold, Mode: queue.Mode(c.Mode), At: at, Permits: uint32(m.Permits), Value: strings.Clone(m.Value)}
	terms := queue.Terms{MaxHold: termOf(m.MaxHold), MinHold: termOf(m.MinHold), Delay: termOf(m.Delay)}
	if terms != (queue.Terms{}) {
		claim.Terms = &terms
	}
	if c.Op == wire.Linger {
		claim.State |= queue.Lingers
	}
	return claim
}

// obstacle tells which name cannot be had, and why, or 0 if all can, now or later.
func (f *FSM) obstacle(spots []spot, asked *queue.Claim, c *wire.Command) (which int, why Cause) {
	wait, held := -1, -1 // the first name that is not free, and of those the first that does not lie idle
	for i := range spots {
		s := &spots[i]
		switch {
		case s.free():
			if f.table.full(s.page, len(spots)) {
				return i, CauseQueueFull
			}
			continue
		case s.inUse() && s.counted() != (asked.Mode == queue.Counted):
			return i, CauseMode
		case s.inUse() && s.counted() && uint64(s.queue.Limit()) != c.More.Of:
			return i, CauseLimit
		case s.grantable(asked):
			continue
		case c.Wait && s.waiting() >= min(c.Limit, wire.MaxWaiters):
			return i, CauseQueueFull
		}
		if wait < 0 {
			wait = i
		}
		if held < 0 && !s.hopeful() {
			held = i
		}
	}
	switch {
	case wait < 0:
		return 0, 0
	case !c.Wait && held >= 0:
		return held, CauseHeld
	case !c.Wait:
		return 0, 0
	case uint64(len(spots)) > c.More.MaxWaits-min(c.More.MaxWaits, f.table.waits(asked.Session)):
		return wait, CauseQueueFull
	}
	return 0, 0
}

// downgrade makes an exclusive hold a shared one. Nobody comes between.
func (f *FSM) downgrade(id sessions.ID, at int64, c *wire.Command) Cause {
	own := f.ownQueue(id, c)
	switch {
	case own == nil || !own.Holds():
		return CauseGone
	case own.Mode == queue.Shared:
		return 0 // the same command came before
	case own.Mode != queue.Exclusive || len(own.Parts()) > 1 || own.Is(queue.Lingers):
		return CauseMode
	}
	l := own.Queue()
	f.table.touchQueue(l)
	own.Downgrade()
	f.emit(Effect{Kind: Downgraded, Session: id, Hold: own.Seq, Name: l.Name, Token: own.Token})
	f.promote(l, at)
	return 0
}

// resize changes how many permits a counted lock has. Who waits for more than that
// is refused.
func (f *FSM) resize(at int64, c *wire.Command) Cause {
	s := f.table.seek(Hash(c.Name), c.Name)
	switch {
	case c.More.Of == 0 || c.More.Of > wire.MaxPermits:
		return CausePermits
	case !s.inUse():
		return CauseGone
	case !s.counted():
		return CauseMode
	}
	l := f.table.edit(s)
	l.SetLimit(uint32(c.More.Of))
	f.emit(Effect{Kind: Resized, Name: l.Name, N: c.More.Of})
	for _, w := range f.table.waitersOverLimit(l) {
		f.stop(w)
		f.table.leave(w)
		f.table.unindex(w)
		f.emit(Effect{Kind: Refused, Session: w.Session, Hold: w.Seq, Name: l.Name, Cause: CausePermits, N: 1})
	}
	f.promote(l, at)
	return 0
}

// publish changes the value of a hold.
func (f *FSM) publish(id sessions.ID, c *wire.Command) Cause {
	own := f.ownQueue(id, c)
	if own == nil || !own.Holds() {
		return CauseGone
	}
	f.table.touchQueue(own.Queue())
	for _, p := range own.Parts() {
		f.table.touchQueue(p.Queue())
		p.Value = strings.Clone(c.More.Value)
		f.emit(Effect{Kind: Published, Session: id, Hold: own.Seq, Name: p.Queue().Name, Token: p.Token, Mode: p.Mode})
	}
	f.table.settle(own.Queue()) // without a value it may be a plain one
	return 0
}

// handOver ends a hold in favour of a session that waits for it, past those who
// have waited longer. If it waits no more, or the hold is not an exclusive one on one
// name, the hold ends all the same: its holder has given it up already. If nobody goes on with what it was for, it counts as lost
// since version 8, so that its lock delay applies.
func (f *FSM) handOver(id sessions.ID, at int64, c *wire.Command) Cause {
	own := f.ownQueue(id, c)
	if own == nil || !own.Holds() {
		return CauseGone
	}
	why := CauseMode
	if own.Mode == queue.Exclusive && !own.Joint() {
		why = f.prefer(own.Queue(), c.More.Who)
	} else if f.level >= 10 && c.More.Who.IsZero() { // the rest of a set over groups that was lost
		why = CauseNoWaiter
	}
	if why == CauseNoWaiter && f.level >= 8 && own.Terms != nil && own.Terms.Delay > 0 {
		f.lose(own, why, "", at)
	} else {
		f.release(own, at)
	}
	return why
}

// prefer puts a session's first wait for nothing but this lock before all others.
func (f *FSM) prefer(l *queue.Queue, who sessions.ID) Cause {
	w := f.table.firstWait(l, who)
	if w == nil {
		return CauseNoWaiter
	}
	f.table.touchQueue(l)
	l.Prefer(w)
	return 0
}

// ownQueue is own with a claim that is held alone put into a queue.
func (f *FSM) ownQueue(id sessions.ID, c *wire.Command) *queue.Claim {
	own, r := f.own(id, c)
	if r != 0 {
		name := f.table.nameAt(r)
		own = f.table.edit(f.table.seek(Hash(name), name)).Alone()
	}
	return own
}

// answer tells the process that spoke what came of its call.
func (f *FSM) answer(id sessions.ID, c *wire.Command, why Cause) {
	f.emit(Effect{Kind: Answered, Session: id, Hold: c.More.Call, Cause: why})
}

// revoke ends the hold of a name that has this token. Readers that share it are one
// generation: if one of them is to be refused by the stores, all are.
func (f *FSM) revoke(at int64, c *wire.Command) Cause {
	s := f.table.seek(Hash(c.Name), c.Name)
	if s.free() || s.slot >= 0 && f.table.page[s.page].records[s.slot].token != c.More.Token {
		return CauseGone
	}
	l := f.table.edit(s)
	holders := f.table.holdersWith(l, c.More.Token)
	if len(holders) == 0 {
		return CauseGone
	}
	for _, h := range holders {
		f.noteLoss(h)
		f.lose(h, CauseRevoked, because(c.More), at)
	}
	return 0
}

// evict ends a session over its owner's head. If nobody says so, it is its own
// process that could not renew it in time.
func (f *FSM) evict(at int64, c *wire.Command) Cause {
	s := f.registry.Close(c.More.Who)
	if s == nil {
		return CauseGone
	}
	why, note := CauseRevoked, because(c.More)
	if c.More.By == "" {
		why, note = CauseExpired, ""
	}
	f.end([]*sessions.Session{s}, why, note, at)
	return 0
}

// ask tells those who hold a lock that another caller would like it.
func (f *FSM) ask(c *wire.Command) Cause {
	l := f.table.queue(c.Name)
	if l == nil || l.Holding() == 0 {
		return CauseGone
	}
	for h := range l.Holders() {
		if !h.Is(queue.Leaving) {
			f.emit(Effect{Kind: Asked, Session: h.Session, Hold: h.Seq, Name: c.Name, Note: because(c.More)})
		}
	}
	return 0
}

// because packs who wants something and why into a note.
func because(m *wire.More) string { return m.By + "\x00" + m.Reason }
