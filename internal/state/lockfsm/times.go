package lockfsm

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Some rules speak of time, and the state machine has no clock. It keeps which
// times run, and tells when one begins and ends to run; each replica notes on its
// own monotonic clock when it applied that; and once a time is over for the leader,
// the leader says so in an entry. That entry counts only if the time still runs. So
// no time is ever cut short, whoever says it and however late: whoever counted
// began to count after the moment from which the time is promised.

// A TimeID says which time. That of a lock delay has no session, and the lock delay's
// number for a hold.
type TimeID struct {
	Who  sessions.ID
	Hold uint64
	What timeKind
}

// A timeKind is what a time is for. The numbers are part of the durable format.
type timeKind uint8

const (
	MaxHold   timeKind = 1
	MinHold   timeKind = 2
	LockDelay timeKind = 3
	Await     timeKind = 4
	Lapse     timeKind = 5 // see wire.Lapse
	Grace     timeKind = 6 // the lapse of an abandoned claim
)

func (k timeKind) String() string {
	names := [...]string{MaxHold: "max hold", MinHold: "min hold", LockDelay: "lock delay", Await: "wait", Lapse: "lapse", Grace: "grace"}
	if int(k) < len(names) {
		return names[k]
	}
	return "time?"
}

// A runningTime is a time that runs for a claim, or a queue.
type runningTime struct {
	d     time.Duration
	claim *queue.Claim
	line  *queue.Queue
}

// run lets a time run.
func (f *FSM) run(id TimeID, t runningTime) {
	f.times[id] = t
	f.emit(Effect{Kind: Timed, Session: id.Who, Hold: id.Hold, What: id.What, N: uint64(t.d / time.Millisecond)})
}

func (f *FSM) halt(id TimeID) {
	if _, ok := f.times[id]; ok {
		delete(f.times, id)
		f.emit(Effect{Kind: Untimed, Session: id.Who, Hold: id.Hold, What: id.What})
	}
}

// stop ends the times that run for a claim.
func (f *FSM) stop(c *queue.Claim) {
	if c.Terms != nil {
		f.halt(TimeID{c.Session, c.Seq, MaxHold})
		f.halt(TimeID{c.Session, c.Seq, MinHold})
	}
	if wire.IsHosted(c.Session) {
		f.halt(TimeID{c.Session, c.Seq, Await})
		f.endLapse(c.Session, c.Seq)
	}
}

// tooSoon reports whether a hold may not be over yet although its holder is done.
func (f *FSM) tooSoon(c *queue.Claim) bool {
	return c.Holds() && c.Terms != nil && c.Terms.MinHold > 0 && !c.Is(queue.Matured)
}

// retain keeps a hold that was released too soon. Nothing ties it to its session
// any more.
func (f *FSM) retain(c *queue.Claim) {
	f.halt(TimeID{c.Session, c.Seq, MaxHold})
	for _, p := range c.Parts() {
		f.table.touchQueue(p.Queue())
		p.State |= queue.Leaving
		f.emit(Effect{Kind: Kept, Session: p.Session, Hold: p.Seq, Name: p.Queue().Name, Token: p.Token})
	}
}

// delay keeps the lock of a hold that was lost from being granted for as long as the
// hold asked for: its holder may not know yet.
func (f *FSM) delay(c *queue.Claim) {
	if !c.Holds() || c.Terms == nil || c.Terms.Delay == 0 {
		return
	}
	for _, p := range c.Parts() {
		f.token++ // a number that no other lock delay has
		b := queue.Delay{ID: uint64(f.token), For: c.Terms.Delay}
		f.table.touchQueue(p.Queue())
		p.Queue().AddDelay(b)
		f.run(TimeID{Hold: b.ID, What: LockDelay}, runningTime{line: p.Queue(), d: b.For})
	}
}

// DelayedSnapshot returns the snapshot of a state that has nothing but a lock delay of d on each name.
func DelayedSnapshot(names []string, d time.Duration) []byte {
	f := New(wire.BaseVersion)
	for _, name := range names {
		f.restoreDelay(wire.NamedDelay{Name: name, For: d})
		f.forgetEffects()
	}
	return f.View().Bytes()
}

// due acts on the end of a time, if it still runs.
func (f *FSM) due(id TimeID, at int64) {
	t, ok := f.times[id]
	if !ok {
		return
	}
	switch c := t.claim; id.What {
	case MaxHold:
		f.lose(c, CauseMaxHold, "", at)
	case MinHold:
		if c.Is(queue.Leaving) {
			f.part(c, Released, Left, 0, "", at)
			return
		}
		f.halt(id)
		for _, p := range c.Parts() {
			f.table.touchQueue(p.Queue())
			p.State |= queue.Matured
		}
	case LockDelay:
		f.halt(id)
		f.table.touchQueue(t.line)
		t.line.EndDelay(id.Hold)
		f.promote(t.line, at)
	case Await:
		f.part(c, Lost, Left, CauseExpired, "", at)
	case Lapse, Grace:
		f.lapsed(id, at)
	}
}

// lose ends a hold without its holder's doing.
func (f *FSM) lose(c *queue.Claim, why Cause, note string, at int64) {
	f.delay(c)
	f.part(c, Lost, Left, why, note, at)
}

// start notes that a holder knows of its hold: the longest time that it asked for
// runs from here.
func (f *FSM) start(id sessions.ID, c *wire.Command) {
	own, _ := f.own(id, c)
	if own == nil || !own.Holds() || own.Terms == nil || own.Terms.MaxHold == 0 || own.Is(queue.Started) {
		return
	}
	for _, p := range own.Parts() {
		f.table.touchQueue(p.Queue())
		p.State |= queue.Started
	}
	f.run(TimeID{own.Session, own.Seq, MaxHold}, runningTime{claim: own, d: own.Terms.MaxHold})
}

// own returns the claim in a queue that a command of its session names. If it is in
// no queue but held alone, it returns where.
func (f *FSM) own(id sessions.ID, c *wire.Command) (*queue.Claim, ref) {
	m := f.table.member(id)
	if m == 0 {
		return nil, 0
	}
	if r := f.table.held(m, c.Lock, c.Hold); r != 0 {
		return nil, r
	}
	if own := f.table.members[m].claims[c.Hold]; own != nil && Hash(own.Queue().Name) == c.Lock {
		return own, 0
	}
	return nil, 0
}

func termOf(ms uint64) time.Duration {
	return time.Duration(min(ms, uint64(wire.MaxTerm/time.Millisecond))) * time.Millisecond
}
