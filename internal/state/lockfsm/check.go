package lockfsm

import (
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A census is what Check counts while it looks at every queue.
type census struct {
	queues int
	tokens map[fencing.Token]string // which name's, for as long as no two have one
	claims map[sessions.ID]int      // that a member leads to: of several names, one
	places map[sessions.ID]uint64
	parts  map[*queue.Claim]bool // met in a queue
	delays map[uint64]bool
	times  map[TimeID]time.Duration // that should run
}

// A Reporter is told what is wrong: a testing.TB is one.
type Reporter interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Check checks what must be true of the state after every entry. It is for tests, and slow.
func Check(t Reporter, f *FSM) {
	t.Helper()
	n := &census{tokens: map[fencing.Token]string{}, claims: map[sessions.ID]int{}, places: map[sessions.ID]uint64{},
		parts: map[*queue.Claim]bool{}, delays: map[uint64]bool{}, times: map[TimeID]time.Duration{}}
	for i := range Pages {
		if f.table.page[i] == nil {
			continue
		}
		checkPage(t, &f.table, i)
		for _, name := range f.table.names(i) {
			l := f.table.queue(name)
			if name != l.Name || PageOf(Hash(name)) != i {
				t.Fatalf("queue %q stands as %q on page %d", l.Name, name, i)
			}
			n.queues++
			n.queue(t, f, l)
		}
	}
	for c := range n.parts {
		for _, p := range c.Parts() {
			if !n.parts[p] || p.Holds() != c.Holds() || p.State != c.State || p.Session != c.Session || p.Seq != c.Seq || p.Value != c.Value {
				t.Fatalf("%q: claim %v/%d and what it is joined with on %q are not one", c.Queue().Name, c.Session, c.Seq, p.Queue().Name)
			}
		}
	}
	if n.queues != f.table.n {
		t.Fatalf("%d queues, counted as %d", n.queues, f.table.n)
	}
	n.checkMembers(t, f)
	n.checkHosted(t, f)
	n.checkTimes(t, f)
	checkJobs(t, f)
}

// checkJobs checks that each job is known by its name, and was claimed by an incarnation of a
// process that was.
func checkJobs(t Reporter, f *FSM) {
	t.Helper()
	if len(f.jobs) > wire.MaxJobs {
		t.Fatalf("%d jobs", len(f.jobs))
	}
	epochs := map[uint64]uint64{}
	for p := range f.registry.Processes() {
		epochs[p.Replica] = p.Epoch
	}
	for name, j := range f.jobs {
		if name != j.Name || j.By.Epoch == 0 || !sessions.IsClient(j.By.Replica) && j.By.Epoch > epochs[j.By.Replica] || j.By.Seq != 0 {
			t.Fatalf("job %q stands as %q, claimed by %v", j.Name, name, j.By)
		}
	}
}

// alone reports whether a record says all there is to say of a queue: one exclusive
// hold without terms or value, and nothing beside it.
func alone(l *queue.Queue) bool {
	if l.Holding() != 1 || l.Waiting() > 0 || len(l.Delays()) > 0 {
		return false
	}
	for c := range l.Holders() {
		return c.Mode == queue.Exclusive && !c.Joint() && c.Terms == nil && c.Value == "" && c.State == 0
	}
	return false
}

// queue checks one queue, and counts it.
func (n *census) queue(t Reporter, f *FSM, l *queue.Queue) {
	t.Helper()
	thin := f.table.page[PageOf(Hash(l.Name))].queues[l.Name] == nil
	switch {
	case l.Empty():
		t.Fatalf("queue %q is empty and not forgotten", l.Name)
	case l.Next() != nil:
		t.Fatalf("%q: nobody is in the way of %v/%d, which waits", l.Name, l.Next().Session, l.Next().Seq)
	case alone(l) && !thin:
		t.Fatalf("%q is held alone and no record", l.Name)
	case !alone(l) && thin:
		t.Fatalf("%q is a record, which cannot say all there is to say", l.Name)
	}
	for _, b := range l.Delays() {
		if n.delays[b.ID] || fencing.Token(b.ID) > f.token {
			t.Fatalf("%q: delay %d stands twice or has a number to come", l.Name, b.ID)
		}
		n.delays[b.ID] = true
		n.times[TimeID{Hold: b.ID, What: LockDelay}] = b.For
	}
	n.beside(t, f, l)
	if l.Trying() > 0 && !l.Hopeful() {
		t.Fatalf("%q: requests that only try wait for more than an answer", l.Name)
	}
	for _, side := range []func(func(*queue.Claim) bool){l.Holders(), l.Waiters()} {
		for c := range side {
			n.claim(t, f, l, c)
			if !thin {
				n.parts[c] = true
			}
		}
	}
}

// beside checks that those who hold may hold beside each other.
func (n *census) beside(t Reporter, f *FSM, l *queue.Queue) {
	t.Helper()
	taken := map[uint32]bool{}
	var first *queue.Claim
	for c := range l.Holders() {
		if first == nil {
			first = c
		}
		switch {
		case c.Mode != first.Mode, c.Mode == queue.Exclusive && c != first, (c.Mode == queue.Counted) != (l.Limit() > 0):
			t.Fatalf("%q: held in mode %v beside %v, of %d permits", l.Name, c.Mode, first.Mode, l.Limit())
		case c.Mode == queue.Shared && c.Token != first.Token:
			t.Fatalf("%q: readers with tokens %d and %d", l.Name, first.Token, c.Token)
		case int(c.Permits) != len(c.Slots) || !slices.IsSorted(c.Slots):
			t.Fatalf("%q: %d permits, slots %v", l.Name, c.Permits, c.Slots)
		}
		for _, k := range c.Slots {
			if taken[k] {
				t.Fatalf("%q: slot %d is taken twice", l.Name, k)
			}
			taken[k] = true
		}
		if c == first || c.Mode != queue.Shared {
			if n.tokens[c.Token] != "" && f.level < 5 { // from then on the blocks of several names may overlap
				t.Fatalf("%q: token %d stands twice", l.Name, c.Token)
			}
			n.tokens[c.Token] = l.Name
		}
	}
	if len(taken) != int(l.Taken()) {
		t.Fatalf("%q: %d slots are taken, counted as %d", l.Name, len(taken), l.Taken())
	}
	for c := range l.Waiters() {
		if (c.Mode == queue.Counted) != (l.Limit() > 0) || c.Permits > l.Limit() {
			t.Fatalf("%q: %v/%d waits for %d permits of %d", l.Name, c.Session, c.Seq, c.Permits, l.Limit())
		}
	}
}

// claim checks one claim, and counts it.
func (n *census) claim(t Reporter, f *FSM, l *queue.Queue, c *queue.Claim) {
	t.Helper()
	leaving := c.Is(queue.Leaving)
	terms := queue.Terms{}
	if c.Terms != nil {
		terms = *c.Terms
	}
	switch {
	case c.Token > f.token || n.delays[uint64(c.Token)] && f.level < 5:
		t.Fatalf("%q: token %d was never granted", l.Name, c.Token)
	case !wire.ValidText(c.Value, wire.MaxValue):
		t.Fatalf("%q: %v/%d has a value of %d bytes", l.Name, c.Session, c.Seq, len(c.Value))
	case !c.Holds() && c.State&^(queue.Lingers|queue.Tries|queue.Repeated) != 0, c.Holds() && c.Is(queue.Tries):
		t.Fatalf("%q: %v/%d waits in state %d", l.Name, c.Session, c.Seq, c.State)
	case c.Is(queue.Started) && terms.MaxHold == 0, c.Is(queue.Matured) && terms.MinHold == 0, leaving && (terms.MinHold == 0 || c.Is(queue.Matured)):
		t.Fatalf("%q: %v/%d is in state %d without terms for that", l.Name, c.Session, c.Seq, c.State)
	}
	if c.Holds() && terms.MinHold > 0 && !c.Is(queue.Matured) {
		n.times[TimeID{c.Session, c.Seq, MinHold}] = terms.MinHold
	}
	if _, lapses := f.lapse(c.Session, c.Seq); !c.Holds() && f.isHosted(c.Session) && !lapses {
		n.times[TimeID{c.Session, c.Seq, Await}] = f.registry.Session(c.Session).TTL
	}
	if c.Is(queue.Started) && !leaving {
		n.times[TimeID{c.Session, c.Seq, MaxHold}] = terms.MaxHold
	}
	own := f.table.claim(c.Session, l.Name, c.Seq)
	if leaving {
		if own != nil {
			t.Fatalf("%q: %v/%d was released and its session still leads there", l.Name, c.Session, c.Seq)
		}
		return
	}
	switch {
	case own == nil || own.Seq != c.Seq || own.Session != c.Session || own.Token.IsZero() == c.Holds():
		t.Fatalf("%q: claim %v/%d is not found", l.Name, c.Session, c.Seq)
	case len(c.Parts()) > 1 && own != c.Parts()[0]:
		t.Fatalf("%q: claim %v/%d of several names is not known by its first", l.Name, c.Session, c.Seq)
	case f.registry.Session(c.Session) == nil:
		t.Fatalf("%q: claim %v/%d of a dead session", l.Name, c.Session, c.Seq)
	}
	if !c.Holds() {
		n.places[c.Session]++
	}
	if len(c.Parts()) == 1 || own == c {
		n.claims[c.Session]++
	}
}

// checkPage checks how records are kept.
func checkPage(t Reporter, tab *table, i int) {
	t.Helper()
	p := tab.page[i]
	live, garbage := 0, len(p.names)
	for slot := range p.records {
		x := &p.records[slot]
		if x.member == 0 {
			continue
		}
		live++
		garbage -= x.room()
		name := p.name(x)
		if hash := Hash(name); p.find(hash, name) != slot || p.claimed(hash, x.member, x.seq) != slot {
			t.Fatalf("page %d: record %q in slot %d is not found", i, name, slot)
		}
	}
	entered := 0
	for _, e := range p.index {
		if e != 0 {
			entered++
		}
	}
	switch {
	case live != p.live || entered != live || garbage != p.garbage:
		t.Fatalf("page %d: %d records counted as %d, %d in the index; %d bytes of garbage counted as %d", i, live, p.live, entered, garbage, p.garbage)
	case live == 0 && (cap(p.records) > 2 || cap(p.names) > 128 || len(p.index) > 8), p.queues != nil && len(p.queues) == 0:
		t.Fatalf("page %d has no queue and keeps its room", i)
	}
}

// checkMembers checks that the members are the live sessions, and that each leads to
// its claims, of which there are so many, and counts its places in queues.
func (n *census) checkMembers(t Reporter, f *FSM) {
	t.Helper()
	alive := 0
	for p := range f.registry.Processes() {
		alive += p.Len()
	}
	if alive != len(f.table.byID) {
		t.Fatalf("%d sessions are alive, %d are members", alive, len(f.table.byID))
	}
	clients := 0
	for p := range f.registry.Processes() {
		if p.TTL == 0 {
			continue
		}
		if clients++; f.clientNumbers[p.Key] != p.Replica || p.Replica > f.clients.Last {
			t.Fatalf("client %d is not known by its key", p.Replica)
		}
	}
	if clients != len(f.clientNumbers) {
		t.Fatalf("%d clients, %d keys", clients, len(f.clientNumbers))
	}
	if len(f.table.members) > 0 && (f.table.members[0].claims != nil || f.table.members[0].places != 0) {
		t.Fatalf("nobody has claims")
	}
	queued := 0
	defer func() {
		if queued != f.table.queued {
			t.Fatalf("%d claims in queues, counted as %d", queued, f.table.queued)
		}
	}()
	for id, m := range f.table.byID {
		own := &f.table.members[m]
		found := len(own.claims)
		queued += found
		for r, prev := own.first, ref(0); r != 0; r, prev = f.table.at(r).next, r {
			if x := f.table.at(r); x.member != m || x.prev != prev {
				t.Fatalf("record %q is chained to the wrong ones", f.table.nameAt(r))
			}
			found++
		}
		for seq, c := range own.claims {
			if c.Seq != seq || c.Session != id || !n.parts[c] {
				t.Fatalf("member %v leads to claim %v/%d as its %d", id, c.Session, c.Seq, seq)
			}
		}
		switch {
		case own.id != id || f.registry.Session(id) == nil || found != n.claims[id]:
			t.Fatalf("member %v has %d claims, not %d; session in the registry: %v", id, found, n.claims[id], f.registry.Session(id))
		case own.places != n.places[id]:
			t.Fatalf("member %v waits in %d places, counted as %d", id, n.places[id], own.places)
		case own.claims != nil && len(own.claims) == 0:
			t.Fatalf("member %v keeps the room of its claims", id)
		}
	}
}

// checkHosted checks that what is kept of hosted sessions belongs to live sessions and claims, and counts their lapses.
func (n *census) checkHosted(t Reporter, f *FSM) {
	t.Helper()
	for id, h := range f.hosted {
		if f.registry.Session(id) == nil {
			t.Fatalf("hosted session %v has ended and is not forgotten", id)
		}
		for hold, l := range h.lapses {
			c := f.table.named(id, l.Name, hold)
			if hold != 0 && (c == nil || c.Holds() && !l.Abandoned && !f.inSlot) {
				t.Fatalf("%q: a lapse runs for %v/%d, which needs none", l.Name, id, hold)
			}
			n.times[lapseID(id, l)] = l.For
		}
	}
}

// checkTimes checks that exactly those times run that should.
func (n *census) checkTimes(t Reporter, f *FSM) {
	t.Helper()
	run := map[TimeID]time.Duration{}
	for id, x := range f.times {
		run[id] = x.d
		switch {
		case id.What == Lapse, id.What == Grace: // see checkHosted
		case id.What == LockDelay && !f.table.has(x.line):
			t.Fatalf("%v of %d runs for a queue that is gone", id.What, id.Hold)
		case id.What != LockDelay && (!n.parts[x.claim] || x.claim.Session != id.Who || x.claim.Seq != id.Hold):
			t.Fatalf("%v of %v/%d runs for a claim that is gone", id.What, id.Who, id.Hold)
		}
	}
	if !maps.Equal(run, n.times) {
		t.Fatalf("these times run: %v, and these should: %v", run, n.times)
	}
}
