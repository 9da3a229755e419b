package lockfsmtest

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A witness knows no rules. It sees what was asked for and what came of it, and
// holds that against what was promised: who may be beside whom, that nobody
// overtakes, that tokens grow, that what is delayed is not granted, and that a set of
// names is had as a whole.
type Witness struct {
	t     testing.TB
	asked map[ClaimKey][]wire.Command // in the present entry, not answered yet
	heirs map[ClaimKey]sessions.ID    // who is to have what is handed over in it
	seen  map[ClaimKey]*seenClaim
	lines map[string]*seenLine
	bars  []uint64          // told of, and not known yet of which name
	barOf map[uint64]string // which name a lock delay keeps
	jobs  map[string]*seenJob

	entries int
}

// A ClaimKey says which acquisition.
type ClaimKey struct {
	Session sessions.ID
	Hold    uint64
}

type seenClaim struct {
	ClaimKey
	names   []string
	mode    queue.Mode
	permits uint64
	of      uint64
	delay   bool
	kept    bool   // it was released, and its session has nothing to do with it any more
	tokens  uint64 // how many its process may use, if it lingers
	granted int    // in which entry
	held    map[string]fencing.Token
	slots   map[string][]uint32
	value   string
}

// A seenJob is who was told yes for which tick of a job, since it was last forgotten.
type seenJob struct {
	last int64
	yes  map[int64]seenCall
}

type seenCall struct{ replica, epoch, call uint64 }

type seenLine struct {
	waiting []*seenClaim
	holding []*seenClaim
	last    fencing.Token            // granted
	slots   map[uint32]fencing.Token // the last one granted with each
	limit   uint64
	bars    int
}

func NewWitness(t testing.TB) *Witness {
	return &Witness{t: t, seen: map[ClaimKey]*seenClaim{}, lines: map[string]*seenLine{}, barOf: map[uint64]string{}, jobs: map[string]*seenJob{}}
}

func (w *Witness) line(name string) *seenLine {
	if w.lines[name] == nil {
		w.lines[name] = &seenLine{slots: map[uint32]fencing.Token{}}
	}
	return w.lines[name]
}

// entry looks at one entry, its effects without those that only watchers are told,
// and the state after it.
func (w *Witness) Entry(e *wire.Entry, effects []lockfsm.Effect, f *lockfsm.FSM) {
	w.asked = map[ClaimKey][]wire.Command{}
	w.entries++
	for _, c := range e.Commands {
		if c.Op == wire.Acquire || c.Op == wire.Take || c.Op == wire.Linger {
			k := ClaimKey{sessions.ID{Replica: e.Replica, Epoch: e.Epoch, Seq: c.Session}, c.Hold}
			w.asked[k] = append(w.asked[k], c)
		}
	}
	w.before(e, effects)
	for i := range effects {
		w.effect(&effects[i])
	}
	w.after(e, effects)
	require.Empty(w.t, w.bars, "a lock delay that keeps no name")
	for k, x := range w.seen {
		require.True(w.t, len(x.held) == 0 || len(x.held) == len(x.names), "%v has a part of %v: %v", k, x.names, x.held)
		if x.mode == queue.Counted && len(x.held) > 0 {
			w.slots(x, f.View().Queue(x.names[0]))
		}
		if !x.kept {
			require.Equal(w.t, x.value, f.View().Claim(k.Session, x.names[0], k.Hold).Value, "%v: what was published last", k)
		}
	}
}

// answers pairs what an entry asks with what it was told. Every call is answered, in
// the order of the calls, if any is.
func (w *Witness) answers(e *wire.Entry, effects []lockfsm.Effect, f func(*wire.Command, lockfsm.Effect)) {
	var told []lockfsm.Effect
	for _, x := range effects {
		if x.Kind == lockfsm.Answered {
			told = append(told, x)
		}
	}
	if len(told) == 0 {
		return
	}
	for i := range e.Commands {
		switch c := &e.Commands[i]; c.Op {
		case wire.Downgrade, wire.Resize, wire.Revoke, wire.Evict, wire.Ask, wire.Publish, wire.HandOver, wire.Claim, wire.Forget,
			wire.OpenHosted, wire.OpenNumbered, wire.OnBehalf, wire.Reserve, wire.Advance:
			require.NotEmpty(w.t, told, "%v has no answer", c.Op)
			require.Equal(w.t, c.More.Call, told[0].Hold)
			f(c, told[0])
			told = told[1:]
		}
	}
	require.Empty(w.t, told, "answers that nobody asked for")
}

// before notes who is to have what is handed over in this entry. A hold ends only
// once, so a hand over that found it is what ended it.
func (w *Witness) before(e *wire.Entry, effects []lockfsm.Effect) {
	w.heirs = map[ClaimKey]sessions.ID{}
	w.answers(e, effects, func(c *wire.Command, a lockfsm.Effect) {
		if c.Op == wire.HandOver && a.Cause == 0 {
			w.heirs[ClaimKey{sessions.ID{Replica: e.Replica, Epoch: e.Epoch, Seq: c.Session}, c.Hold}] = c.More.Who
		}
		if k := (ClaimKey{c.More.Who, a.N}); c.Op == wire.OnBehalf && a.N != 0 && w.seen[k] == nil && w.asked[k] == nil {
			take := *c // the rules have numbered it
			take.More = &wire.More{Names: []string{c.Name}, Permits: c.More.Permits, Of: c.More.Of, Delay: c.More.Delay, Value: c.More.Value}
			w.asked[k] = []wire.Command{take}
		}
	})
}

// after looks at what calls were told: whoever handed over has nothing any more, and
// of each tick of a job one call was told that it has it.
func (w *Witness) after(e *wire.Entry, effects []lockfsm.Effect) {
	w.answers(e, effects, func(c *wire.Command, a lockfsm.Effect) {
		why := a.Cause
		k := ClaimKey{sessions.ID{Replica: e.Replica, Epoch: e.Epoch, Seq: c.Session}, c.Hold}
		switch x := w.seen[k]; c.Op {
		case wire.HandOver:
			require.True(w.t, why == lockfsm.CauseGone || x == nil || x.kept, "%v was given up, answer %q, and is still there", k, why)
		case wire.Publish:
			if why == 0 && x != nil {
				x.value = c.More.Value
			}
		case wire.Claim:
			w.tick(c, seenCall{e.Replica, e.Epoch, c.More.Call}, why)
		case wire.Forget:
			require.Equal(w.t, w.jobs[c.Name] == nil, why == lockfsm.CauseGone, "job %q", c.Name)
			delete(w.jobs, c.Name)
		}
	})
	require.Empty(w.t, w.heirs, "handed over, and it has not ended")
}

func (w *Witness) tick(c *wire.Command, who seenCall, why lockfsm.Cause) {
	j, tick := w.jobs[c.Name], c.More.Tick
	if j == nil {
		require.Zero(w.t, why, "the first tick of job %q, refused", c.Name)
		w.jobs[c.Name] = &seenJob{tick, map[int64]seenCall{tick: who}}
		return
	}
	first, claimed := j.yes[tick]
	switch {
	case why == lockfsm.CauseClaimed:
		require.LessOrEqual(w.t, tick, j.last, "job %q: neither tick %d was claimed nor a later one", c.Name, tick)
		require.False(w.t, tick == j.last && first == who, "job %q, tick %d: the same call, another answer", c.Name, tick)
	case claimed:
		require.Equal(w.t, first, who, "job %q: tick %d was given to two calls", c.Name, tick)
	default:
		require.Greater(w.t, tick, j.last, "job %q: its ticks grow", c.Name)
		j.last, j.yes[tick] = tick, who
	}
}

func (w *Witness) effect(e *lockfsm.Effect) {
	k := ClaimKey{e.Session, e.Hold}
	switch e.Kind {
	case lockfsm.Queued:
		l, x := w.line(e.Name), w.claim(k)
		if len(l.waiting)+len(l.holding) == 0 {
			l.limit = x.of
		}
		l.waiting = append(l.waiting, x)
	case lockfsm.Granted:
		w.granted(e, w.claim(k))
	case lockfsm.Refused:
		if x := w.seen[k]; x != nil && len(w.asked[k]) == 0 { // it waited, for more permits than there are now
			w.leave(x)
		} else if len(w.asked[k]) > 0 || !wire.IsHosted(e.Session) { // one of a hosted session has no number
			w.asked[k] = w.asked[k][1:]
		}
	case lockfsm.Released, lockfsm.Left:
		if x := w.seen[k]; x != nil && x.held[e.Name] != 0 {
			w.used(x, e)
		}
		w.inherit(k, e.Name)
		w.gone(k, e.Name, 0)
	case lockfsm.Lost:
		w.gone(k, e.Name, e.Cause)
	case lockfsm.Ended:
		w.ended(e)
	case lockfsm.Kept:
		w.inherit(k, e.Name)
		require.NotEmpty(w.t, w.seen[k].held[e.Name])
		w.seen[k].kept = true
	case lockfsm.Settled:
		x := w.seen[k]
		require.NotZero(w.t, x.tokens, "%v lingers no more, and did not", k)
		w.used(x, e)
		x.tokens = 0
	case lockfsm.Downgraded:
		x := w.seen[k]
		require.Equal(w.t, queue.Exclusive, x.mode)
		require.Equal(w.t, e.Token, x.held[e.Name], "its token stays")
		x.mode = queue.Shared
	case lockfsm.Resized:
		w.line(e.Name).limit = e.N
	case lockfsm.Timed:
		if e.What == lockfsm.LockDelay {
			w.bars = append(w.bars, e.Hold)
		}
	case lockfsm.Untimed:
		if name, delayed := w.barOf[e.Hold]; e.What == lockfsm.LockDelay && delayed {
			delete(w.barOf, e.Hold)
			w.line(name).bars--
		}
	}
}

// claim returns what an effect speaks of, met now or before.
func (w *Witness) claim(k ClaimKey) *seenClaim {
	if x := w.seen[k]; x != nil {
		return x
	}
	require.NotEmpty(w.t, w.asked[k], "%v was not asked for", k)
	c := w.asked[k][0]
	w.asked[k] = w.asked[k][1:]
	x := &seenClaim{ClaimKey: k, names: []string{c.Name}, mode: queue.Mode(c.Mode), held: map[string]fencing.Token{}, slots: map[string][]uint32{}}
	if c.Op != wire.Acquire {
		x.names, x.permits, x.of, x.delay = slices.Clone(c.More.Names), c.More.Permits, c.More.Of, c.More.Delay > 0
		x.value = c.More.Value
	}
	w.seen[k] = x
	return x
}

func (w *Witness) granted(e *lockfsm.Effect, x *seenClaim) {
	l := w.line(e.Name)
	require.Zero(w.t, l.bars, "%q is delayed and was granted to %v", e.Name, x.ClaimKey)
	if len(l.waiting)+len(l.holding) == 0 {
		l.limit = x.of // whoever comes first decides
	}
	if len(l.waiting) > 0 {
		require.Same(w.t, l.waiting[0], x, "%q: %v has overtaken %v", e.Name, x.ClaimKey, l.waiting[0].ClaimKey)
		l.waiting = l.waiting[1:]
	}
	sum := x.permits
	for _, y := range l.holding {
		require.True(w.t, x.mode == y.mode && x.mode != queue.Exclusive, "%q: %v is granted to %v beside %v to %v", e.Name, x.mode, x.ClaimKey, y.mode, y.ClaimKey)
		sum += y.permits
		if x.mode == queue.Shared {
			require.Equal(w.t, y.held[e.Name], e.Token, "readers that overlap are one generation")
		}
	}
	require.LessOrEqual(w.t, sum, l.limit, "%q: permits", e.Name)
	if x.mode != queue.Shared || len(l.holding) == 0 {
		require.Greater(w.t, e.Token, l.last, "%q: tokens grow", e.Name)
	}
	l.last = e.Token
	if x.tokens = e.N; x.tokens > 0 {
		require.Empty(w.t, l.waiting, "%q: others wait for it, and it lingers", e.Name)
		require.Equal(w.t, queue.Exclusive, x.mode)
	}
	l.holding = append(l.holding, x)
	x.held[e.Name], x.granted = e.Token, w.entries
}

// used notes with which token a hold ended, or is used on, after the granted one.
func (w *Witness) used(x *seenClaim, e *lockfsm.Effect) {
	first := x.held[e.Name]
	require.GreaterOrEqual(w.t, e.Token, first)
	require.Less(w.t, uint64(e.Token), uint64(first)+max(x.tokens, 1), "%q: a token that was not %v's", e.Name, x.ClaimKey)
	w.line(e.Name).last, x.held[e.Name] = e.Token, e.Token
}

// inherit puts whoever a hold is handed over to before all who wait. What waits for
// several names is not chosen.
func (w *Witness) inherit(k ClaimKey, name string) {
	to, handed := w.heirs[k]
	if !handed {
		return
	}
	delete(w.heirs, k)
	x, l := w.seen[k], w.line(name)
	require.True(w.t, x.mode == queue.Exclusive && len(x.names) == 1, "%v of %v was handed over", x.mode, x.names)
	at := slices.IndexFunc(l.waiting, func(y *seenClaim) bool { return y.Session == to && len(y.names) == 1 })
	require.GreaterOrEqual(w.t, at, 0, "%q was handed over to %v, which does not wait", name, to)
	heir := l.waiting[at]
	l.waiting = slices.Insert(slices.Delete(l.waiting, at, at+1), 0, heir)
}

// gone takes a claim out of one queue.
func (w *Witness) gone(k ClaimKey, name string, why lockfsm.Cause) {
	lost := why != 0 && why != lockfsm.CauseClosed
	x := w.seen[k]
	require.NotNil(w.t, x, "%v has gone and was not there", k)
	require.Contains(w.t, x.names, name)
	if _, held := x.held[name]; lost && held && x.delay {
		w.delayed(name)
	}
	// Its process may have used them all, unless it gave the lock up, or relied on nothing any more, before it heard of the grant.
	unheard := x.granted == w.entries && (why == lockfsm.CauseExpired || why == lockfsm.CauseNoWaiter)
	if lost && x.tokens > 0 && !unheard {
		w.line(name).last += fencing.Token(x.tokens) - 1
	}
	is := func(y *seenClaim) bool { return y == x }
	l := w.line(name)
	l.waiting, l.holding = slices.DeleteFunc(l.waiting, is), slices.DeleteFunc(l.holding, is)
	delete(x.held, name)
	x.names = slices.DeleteFunc(x.names, func(s string) bool { return s == name })
	if len(x.names) == 0 {
		delete(w.seen, k)
	}
}

func (w *Witness) leave(x *seenClaim) {
	for _, name := range slices.Clone(x.names) {
		w.gone(x.ClaimKey, name, 0)
	}
}

// delayed notes that the lock delay that was told of first is for this name.
func (w *Witness) delayed(name string) {
	require.NotEmpty(w.t, w.bars, "%q was lost and there is no lock delay", name)
	w.barOf[w.bars[0]] = name
	w.bars = w.bars[1:]
	w.line(name).bars++
}

// ended takes out all that a session had. What is kept is not its own any more.
func (w *Witness) ended(e *lockfsm.Effect) {
	var own []*seenClaim
	for k, x := range w.seen {
		if k.Session == e.Session && !x.kept {
			own = append(own, x)
		}
	}
	slices.SortFunc(own, func(a, b *seenClaim) int { return int(a.Hold) - int(b.Hold) })
	for _, x := range own {
		for _, name := range slices.Clone(x.names) {
			w.gone(x.ClaimKey, name, e.Cause)
		}
	}
}

// slots checks that the permits of one claim are nobody else's, and that their
// tokens are higher than all before.
func (w *Witness) slots(x *seenClaim, l *queue.Queue) {
	name := x.names[0]
	if x.slots[name] != nil {
		return
	}
	for c := range l.Holders() {
		if c.Session != x.Session || c.Seq != x.Hold {
			continue
		}
		require.Len(w.t, c.Slots, int(x.permits))
		x.slots[name] = slices.Clone(c.Slots)
		for _, k := range c.Slots {
			for _, y := range w.line(name).holding {
				require.False(w.t, y != x && slices.Contains(y.slots[name], k), "%q: slot %d of %v and %v", name, k, x.ClaimKey, y.ClaimKey)
			}
			require.Greater(w.t, c.Token, w.line(name).slots[k], "%q: the token of slot %d", name, k)
			w.line(name).slots[k] = c.Token
		}
	}
	require.NotNil(w.t, x.slots[name], "%v holds and is not there", x.ClaimKey)
}
