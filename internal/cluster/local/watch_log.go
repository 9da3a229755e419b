package local

import (
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// KeptChanges is how many changes are kept for those who watch: at the rate of a
	// busy cluster, about a tenth of a second's.
	KeptChanges = 1 << 14
	// ToldAtOnce is how many of them are made events at once.
	ToldAtOnce = 1 << 9
	// usualName is for how long a name room is made at first, in bytes.
	usualName = 64
)

// changes are the latest changes of locks, numbered, for those who watch. The log
// notes each of them once, in few bytes, which costs it the same however many
// watch. The first reader who comes to one makes an event of it, which all others
// share, so that a reader costs little more than its own looks.
type changes struct {
	kept     uint64          // how many changes, a multiple of ToldAtOnce
	bell     *proc.Broadcast // is rung when there is another one
	watchers atomic.Int32
	next     atomic.Uint64 // number of the next one; it grows with mu held

	mu   sync.Mutex // taken after the state machine's lock
	ring []stretch  // by number divided by ToldAtOnce; nil while nobody watches
	now  *stretch   // the one that grows

	telling sync.Mutex // taken before the state machine's lock, and before mu
	told    []told     // as ring
	raw     stretch    // a copy of a part of one
}

// keeps returns how many changes each of so many groups keeps: together as many as one,
// but for what they work with.
func keeps(groups int) uint64 {
	return max(KeptChanges/ToldAtOnce/uint64(groups), 4) * ToldAtOnce
}

// at is the place of a stretch in the ring, by the number of its first change: it has
// room for what is kept and for the one that grows.
func (c *changes) at(first uint64) uint64 { return first / ToldAtOnce % (c.kept/ToldAtOnce + 1) }

// count counts those who watch. The ring is there while there are any. c.telling is
// held, and the state machine's lock.
func (c *changes) count(by int) (watchers int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	watchers = c.watchers.Add(int32(by))
	if watchers == 0 {
		c.ring, c.now, c.told, c.raw = nil, nil, nil, stretch{}
	} else if c.ring == nil {
		c.ring, c.told = make([]stretch, c.kept/ToldAtOnce+1), make([]told, c.kept/ToldAtOnce+1)
		c.turn(c.next.Load())
	}
	return watchers
}

// turn begins a stretch with a change that has at least this number.
func (c *changes) turn(number uint64) {
	k := (number + ToldAtOnce - 1) / ToldAtOnce
	c.now = &c.ring[c.at(k*ToldAtOnce)]
	clear(c.now.more)
	if c.now.notes == nil {
		c.now.notes, c.now.names = make([]changeNote, 0, ToldAtOnce), make([]byte, 0, ToldAtOnce*usualName)
	}
	*c.now = stretch{k * ToldAtOnce, c.now.notes[:0], c.now.names[:0], c.now.whose[:0], c.now.more[:0]}
	c.next.Store(c.now.first)
}

// begin and done stand around the adding of one entry's changes.
func (c *changes) begin() { c.mu.Lock() }

func (c *changes) done() {
	c.next.Store(c.now.first + uint64(len(c.now.notes)))
	c.mu.Unlock()
	c.bell.Notify()
}

// add notes what an effect did, as a change of this kind.
func (c *changes) add(kind locktype.EventKind, e *lockfsm.Effect, slots []int, value string) {
	if len(c.now.notes) == ToldAtOnce {
		c.turn(c.now.first + ToldAtOnce)
	}
	s := c.now
	if k := len(s.whose); k == 0 || s.whose[k-1] != e.Session {
		s.whose = append(s.whose, e.Session)
	}
	if len(slots) > 0 || value != "" || e.Note != "" || kind == locktype.EventResized || kind == locktype.EventGranted && e.N > 0 {
		s.more = append(s.more, noteMore{len(s.notes), e.N, e.Note, slots, value})
	}
	s.names = append(s.names, e.Name...)
	s.notes = append(s.notes, changeNote{e.Token, e.Hold, uint32(len(s.names)), uint16(len(s.whose) - 1), kind, e.Mode, e.Cause})
}

// skip makes every reader miss something: the state was replaced.
func (c *changes) skip() {
	c.mu.Lock()
	c.turn(c.next.Load() + c.kept + 1)
	c.done()
}

// end returns the number of the next change.
func (c *changes) end() uint64 { return c.next.Load() }

// read returns events from number next on, one at least, and none from end on, with
// the pages of their locks. Nobody may change them. It reports instead that some are
// kept no more. The owners of what nobody read before are filled in by own, which
// takes the state machine's lock.
func (c *changes) read(next, end uint64, own func([]locktype.Event)) (events []locktype.Event, pages []int32, missed bool) {
	c.telling.Lock()
	defer c.telling.Unlock()
	first := next - next%ToldAtOnce
	from, to := next-first, min(end-first, ToldAtOnce)
	t := &c.told[c.at(first)]
	if t.first != first || uint64(len(t.events)) < to {
		c.tell(t, first, own)
	}
	if c.next.Load()-next > c.kept || t.first != first || uint64(len(t.events)) < to {
		return nil, nil, true
	}
	return t.events[from:to], t.pages[from:to], false
}

// tell makes events of what has come of a stretch.
func (c *changes) tell(t *told, first uint64, own func([]locktype.Event)) {
	if t.first != first || t.events == nil {
		*t = told{first, make([]locktype.Event, 0, ToldAtOnce), make([]int32, 0, ToldAtOnce)}
	}
	at := len(t.events)
	nameEnd := c.copy(first, at)
	raw := &c.raw
	names := raw.names
	for i := range raw.notes {
		m := &raw.notes[i]
		name := names[:m.nameEnd-nameEnd]
		names, nameEnd = names[len(name):], m.nameEnd
		e := locktype.Event{Kind: m.kind, Name: string(name), Session: raw.whose[m.whose], Hold: m.hold, Token: m.token}
		var more noteMore
		if len(raw.more) > 0 && raw.more[0].at == at+i {
			more, raw.more = raw.more[0], raw.more[1:]
		}
		e.Slots, e.Value = more.slots, more.value
		switch {
		case e.Kind == locktype.EventGranted, e.Kind == locktype.EventValue:
			e.Mode, e.Lingers = m.mode, e.Kind == locktype.EventGranted && more.n > 0
		case e.Kind == locktype.EventLost, e.Kind == locktype.EventLeft && m.cause != 0:
			e.Cause = machine.EffectError(&lockfsm.Effect{Cause: m.cause, Note: more.note})
		case e.Kind == locktype.EventResized:
			e.Limit = int(more.n)
		}
		t.events = append(t.events, e)
		t.pages = append(t.pages, int32(lockfsm.PageOf(lockfsm.Hash(e.Name))))
	}
	own(t.events[at:])
}

// copy copies what a stretch has from a note on, since the log waits meanwhile, and
// returns where the name before ends. Of one that is kept no more it has nothing.
func (c *changes) copy(first uint64, at int) (nameEnd uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	raw := &c.raw
	raw.notes, raw.names = raw.notes[:0], raw.names[:0]
	raw.whose, raw.more = raw.whose[:0], nil
	s := &c.ring[c.at(first)]
	if s.first != first {
		return 0
	}
	if at > 0 {
		nameEnd = s.notes[at-1].nameEnd
	}
	raw.notes = append(raw.notes, s.notes[at:]...)
	raw.names = append(raw.names, s.names[nameEnd:]...)
	raw.whose = append(raw.whose, s.whose...)
	for _, m := range s.more {
		if m.at >= at {
			raw.more = append(raw.more, m)
		}
	}
	return nameEnd
}

// A stretch is ToldAtOnce changes as the log notes them.
type stretch struct {
	first uint64 // number of the first one, a multiple of ToldAtOnce
	notes []changeNote
	names []byte        // one behind the other
	whose []sessions.ID // of the changes, without repetitions in a row
	more  []noteMore
}

// A changeNote is a change before anybody looked at it.
type changeNote struct {
	token   fencing.Token
	hold    uint64
	nameEnd uint32 // in the stretch's names
	whose   uint16 // in the stretch's sessions
	kind    locktype.EventKind
	mode    queue.Mode
	cause   lockfsm.Cause
}

// noteMore is what few changes have.
type noteMore struct {
	at    int // which note
	n     uint64
	note  string
	slots []int
	value string
}

// told are the changes of a stretch that were made events. It only grows, so what
// was handed out stays as it is.
type told struct {
	first  uint64
	events []locktype.Event
	pages  []int32 // of their locks
}

// ownersOf returns the sessions that some events are about, each once.
func ownersOf(events []locktype.Event) map[sessions.ID]string {
	owners := make(map[sessions.ID]string)
	for i := range events {
		if i == 0 || events[i].Session != events[i-1].Session {
			owners[events[i].Session] = ""
		}
	}
	return owners
}
