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

// levelForCachedLocks is the feature level (format version) from which a process may cache a lock: it keeps the lock
// after a release and grants it again locally. It then picks tokens itself, so two names may have the same token.
const levelForCachedLocks = 5

// A checker accumulates counts while Check scans the queues. Check then compares them with the state's own bookkeeping.
// A lock request has one claim per name, and the claims of a multi-name request are its parts.
type checker struct {
	queues   int
	tokens   map[fencing.Token]string  // lock name by token
	requests map[sessions.ID]int       // lock requests per session; a multi-name request counts once
	waits    map[sessions.ID]uint64    // waiting claims per session
	inQueue  map[*queue.Claim]bool     // claims found in a queue
	delays   map[uint64]bool           // IDs of the lock delays found
	timers   map[TimerID]time.Duration // timers that should be running
}

// A Reporter receives invariant violations. testing.TB implements it.
type Reporter interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Check verifies the invariants that must hold after every entry. It is slow and meant for tests.
func Check(t Reporter, f *FSM) {
	t.Helper()
	n := &checker{tokens: map[fencing.Token]string{}, requests: map[sessions.ID]int{}, waits: map[sessions.ID]uint64{},
		inQueue: map[*queue.Claim]bool{}, delays: map[uint64]bool{}, timers: map[TimerID]time.Duration{}}
	for i := range Pages {
		if f.table.pages[i] == nil {
			continue
		}
		checkPage(t, &f.table, i)
		for _, name := range f.table.names(i) {
			q := f.table.queue(name)
			if name != q.Name || PageOf(Hash(name)) != i {
				t.Fatalf("queue %q is stored as %q on page %d", q.Name, name, i)
			}
			n.queues++
			n.checkQueue(t, f, q)
		}
	}
	for c := range n.inQueue {
		for _, p := range c.Parts() {
			if !n.inQueue[p] || p.Holds() != c.Holds() || p.State != c.State || p.Session != c.Session || p.Seq != c.Seq || p.Value != c.Value {
				t.Fatalf("%q: claim %v/%d differs from its part on %q", c.Queue().Name, c.Session, c.Seq, p.Queue().Name)
			}
		}
	}
	if n.queues != f.table.numLocks {
		t.Fatalf("%d queues, counted as %d", n.queues, f.table.numLocks)
	}
	n.checkSessions(t, f)
	n.checkServiceSessions(t, f)
	n.checkTimers(t, f)
	checkJobs(t, f)
}

// checkJobs checks that each scheduled job is stored under its name. Job.By is the process that got the job's last run.
// Its incarnation (epoch) must have existed, and its Seq must be 0 because it is not a session.
func checkJobs(t Reporter, f *FSM) {
	t.Helper()
	if len(f.jobs) > wire.MaxJobs {
		t.Fatalf("%d jobs", len(f.jobs))
	}
	if indexed := slices.Collect(f.jobNames.From("")); !slices.Equal(indexed, slices.Sorted(maps.Keys(f.jobs))) {
		t.Fatalf("the index of %d names differs from the %d jobs", len(indexed), len(f.jobs))
	}
	epochs := map[uint64]uint64{}
	for p := range f.registry.Processes() {
		epochs[p.Replica] = p.Epoch
	}
	// j.By.Replica is a replica ID, or the number of a client (a process that runs no replica).
	for name, j := range f.jobs {
		if name != j.Name || j.By.Epoch == 0 || !sessions.IsClient(j.By.Replica) && j.By.Epoch > epochs[j.By.Replica] || j.By.Seq != 0 {
			t.Fatalf("job %q is stored as %q, last run by %v", j.Name, name, j.By)
		}
	}
}

// fitsRecord reports whether a record, the table's compact form of a lock, can represent q: one exclusive hold without
// time limits or a value, and nothing else.
func fitsRecord(q *queue.Queue) bool {
	if q.Holding() != 1 || q.Waiting() > 0 || len(q.Delays()) > 0 {
		return false
	}
	for c := range q.Holders() {
		// Joint means part of a multi-name request, Terms are the time limits, and State is a set of flags.
		return c.Mode == queue.Exclusive && !c.Joint() && c.Terms == nil && c.Value == "" && c.State == 0
	}
	return false
}

// checkQueue checks and counts one queue.
func (n *checker) checkQueue(t Reporter, f *FSM, q *queue.Queue) {
	t.Helper()
	isRecord := f.table.pages[PageOf(Hash(q.Name))].queues[q.Name] == nil
	switch {
	case q.Empty():
		t.Fatalf("queue %q is empty but still in the table", q.Name)
	case q.Next() != nil:
		t.Fatalf("%q: waiter %v/%d could be granted", q.Name, q.Next().Session, q.Next().Seq)
	case fitsRecord(q) && !isRecord:
		t.Fatalf("%q is uncontended but not a record", q.Name)
	case !fitsRecord(q) && isRecord:
		t.Fatalf("%q is a record, but needs a queue", q.Name)
	}
	// A lock delay takes its ID from the token counter. It has no request, so its timer has that ID in RequestSeq.
	for _, delay := range q.Delays() {
		if n.delays[delay.ID] || fencing.Token(delay.ID) > f.token {
			t.Fatalf("%q: delay %d appears twice or has an ID above the token counter", q.Name, delay.ID)
		}
		n.delays[delay.ID] = true
		n.timers[TimerID{RequestSeq: delay.ID, Kind: LockDelay}] = delay.For
	}
	n.checkCompatible(t, f, q)
	// A process may cache a lock, that is, keep it after a release. Trying counts the queued non-blocking requests.
	// They may stay queued only while Hopeful is true: they wait for a cached lock that may turn out to be idle.
	if q.Trying() > 0 && !q.Hopeful() {
		t.Fatalf("%q: non-blocking requests are queued, but no cached lock can become free for them", q.Name)
	}
	for _, holdersOrWaiters := range []func(func(*queue.Claim) bool){q.Holders(), q.Waiters()} {
		for c := range holdersOrWaiters {
			n.checkClaim(t, f, q, c)
			if !isRecord {
				n.inQueue[c] = true
			}
		}
	}
}

// checkCompatible checks that the holders are compatible with each other and that the waiters fit the lock's mode.
func (n *checker) checkCompatible(t Reporter, f *FSM, q *queue.Queue) {
	t.Helper()
	taken := map[uint32]bool{} // by permit index; Claim.Slots lists the indexes that a holder has
	var first *queue.Claim
	for c := range q.Holders() {
		if first == nil {
			first = c
		}
		switch {
		case c.Mode != first.Mode, c.Mode == queue.Exclusive && c != first, (c.Mode == queue.Counted) != (q.Limit() > 0):
			t.Fatalf("%q: a holder in mode %v conflicts with the first holder, in mode %v, or with the total of %d permits", q.Name, c.Mode, first.Mode, q.Limit())
		case c.Mode == queue.Shared && c.Token != first.Token:
			t.Fatalf("%q: shared holders have different tokens, %d and %d", q.Name, first.Token, c.Token)
		case int(c.Permits) != len(c.Slots) || !slices.IsSorted(c.Slots):
			t.Fatalf("%q: a holder of %d permits has the permit indexes %v", q.Name, c.Permits, c.Slots)
		}
		for _, k := range c.Slots {
			if taken[k] {
				t.Fatalf("%q: permit %d is taken twice", q.Name, k)
			}
			taken[k] = true
		}
		if c == first || c.Mode != queue.Shared {
			if n.tokens[c.Token] != "" && f.level < levelForCachedLocks {
				t.Fatalf("%q: token %d appears twice", q.Name, c.Token)
			}
			n.tokens[c.Token] = q.Name
		}
	}
	if len(taken) != int(q.Taken()) {
		t.Fatalf("%q: %d permits are taken, counted as %d", q.Name, len(taken), q.Taken())
	}
	for c := range q.Waiters() {
		if (c.Mode == queue.Counted) != (q.Limit() > 0) || c.Permits > q.Limit() {
			t.Fatalf("%q: %v/%d waits for %d permits of %d", q.Name, c.Session, c.Seq, c.Permits, q.Limit())
		}
	}
}

// checkClaim checks and counts one claim.
func (n *checker) checkClaim(t Reporter, f *FSM, q *queue.Queue, c *queue.Claim) {
	t.Helper()
	heldAfterRelease := c.Is(queue.Leaving) // it remains until its MinHold elapses
	timeLimits := queue.Terms{}
	if c.Terms != nil {
		timeLimits = *c.Terms
	}
	// A waiter may have only the flags Lingers (asks to cache the lock), Tries (non-blocking) and Repeated (its acquire
	// was retried). A holder may also have Started (the MaxHold timer runs) and Matured (MinHold has elapsed), but not
	// Tries.
	switch {
	case c.Token > f.token || n.delays[uint64(c.Token)] && f.level < levelForCachedLocks:
		t.Fatalf("%q: token %d was never granted", q.Name, c.Token)
	case !wire.ValidText(c.Value, wire.MaxValue):
		t.Fatalf("%q: %v/%d has a value of %d bytes", q.Name, c.Session, c.Seq, len(c.Value))
	case !c.Holds() && c.State&^(queue.Lingers|queue.Tries|queue.Repeated) != 0, c.Holds() && c.Is(queue.Tries):
		t.Fatalf("%q: %v/%d has flags %d, which do not match whether it holds or waits", q.Name, c.Session, c.Seq, c.State)
	case c.Is(queue.Started) && timeLimits.MaxHold == 0, c.Is(queue.Matured) && timeLimits.MinHold == 0, heldAfterRelease && (timeLimits.MinHold == 0 || c.Is(queue.Matured)):
		t.Fatalf("%q: %v/%d has flags %d, which contradict its MinHold or MaxHold", q.Name, c.Session, c.Seq, c.State)
	}
	if c.Holds() && timeLimits.MinHold > 0 && !c.Is(queue.Matured) {
		n.timers[TimerID{c.Session, c.Seq, MinHold}] = timeLimits.MinHold
	}
	// The lock service serves clients in other languages, and each of their waits has a timer. Normally that is a
	// ClaimTimeout, which is stored with the session. A wait that began before the cluster was upgraded to such
	// timeouts has the legacy WaitTimeout instead, which lasts the session's TTL.
	if _, hasTimeout := f.claimTimeout(c.Session, c.Seq); !c.Holds() && f.isServiceClient(c.Session) && !hasTimeout {
		n.timers[TimerID{c.Session, c.Seq, WaitTimeout}] = f.registry.Session(c.Session).TTL
	}
	if c.Is(queue.Started) && !heldAfterRelease {
		n.timers[TimerID{c.Session, c.Seq, MaxHold}] = timeLimits.MaxHold
	}
	indexed := f.table.claim(c.Session, q.Name, c.Seq)
	if heldAfterRelease {
		if indexed != nil {
			t.Fatalf("%q: %v/%d was released and its session still indexes it", q.Name, c.Session, c.Seq)
		}
		return
	}
	switch {
	case indexed == nil || indexed.Seq != c.Seq || indexed.Session != c.Session || indexed.Token.IsZero() == c.Holds():
		t.Fatalf("%q: claim %v/%d is not found", q.Name, c.Session, c.Seq)
	case len(c.Parts()) > 1 && indexed != c.Parts()[0]:
		t.Fatalf("%q: claim %v/%d of several names is not indexed by its first part", q.Name, c.Session, c.Seq)
	case f.registry.Session(c.Session) == nil:
		t.Fatalf("%q: claim %v/%d of a dead session", q.Name, c.Session, c.Seq)
	}
	if !c.Holds() {
		n.waits[c.Session]++
	}
	if len(c.Parts()) == 1 || indexed == c {
		n.requests[c.Session]++
	}
}

// checkPage checks the records, the index and the memory accounting of page i.
func checkPage(t Reporter, tab *table, i int) {
	t.Helper()
	p := tab.pages[i]
	live, garbage := 0, len(p.names)
	for slot := range p.records {
		x := &p.records[slot]
		if x.session == 0 {
			continue
		}
		live++
		garbage -= x.capacity()
		name := p.name(x)
		if hash := Hash(name); p.find(hash, name) != slot || p.findByRequest(hash, x.session, x.seq) != slot {
			t.Fatalf("page %d: record %q in slot %d is not found", i, name, slot)
		}
	}
	indexed := 0
	for _, e := range p.index {
		if e != 0 {
			indexed++
		}
	}
	switch {
	case live != p.live || indexed != live || garbage != p.garbage:
		t.Fatalf("page %d: %d records counted as %d, %d in the index; %d bytes of garbage counted as %d", i, live, p.live, indexed, garbage, p.garbage)
	case live == 0 && (cap(p.records) > 2 || cap(p.names) > 128 || len(p.index) > 8), p.queues != nil && len(p.queues) == 0:
		t.Fatalf("page %d is empty but retains memory", i)
	}
}

// checkSessions checks that the table has an entry for exactly the live sessions, and that each entry indexes all of
// its session's claims and counts its waits correctly.
func (n *checker) checkSessions(t Reporter, f *FSM) {
	t.Helper()
	alive := 0
	for p := range f.registry.Processes() {
		alive += p.Len()
	}
	if alive != len(f.table.byID) {
		t.Fatalf("%d sessions are alive, %d have table entries", alive, len(f.table.byID))
	}
	clients := 0
	for p := range f.registry.Processes() {
		if isClient := p.TTL != 0; !isClient {
			continue
		}
		// p is a client, so p.Replica holds its client number instead of a replica ID.
		if clients++; f.clientNumbers[p.Key] != p.Replica || p.Replica > f.clientAllocator.Last {
			t.Fatalf("client %d is not found by its key, or its number was never assigned", p.Replica)
		}
	}
	if clients != len(f.clientNumbers) {
		t.Fatalf("%d clients, %d keys", clients, len(f.clientNumbers))
	}
	if len(f.table.sessions) > 0 && (f.table.sessions[0].claims != nil || f.table.sessions[0].waits != 0) {
		t.Fatalf("the unused session entry 0 has claims")
	}
	queued := 0
	defer func() {
		if queued != f.table.requestsInQueues {
			t.Fatalf("%d requests in queues, counted as %d", queued, f.table.requestsInQueues)
		}
	}()
	for id, idx := range f.table.byID {
		entry := &f.table.sessions[idx]
		found := len(entry.claims)
		queued += found
		for r, prev := entry.firstRecord, recordRef(0); r != 0; r, prev = f.table.recordAt(r).next, r {
			if x := f.table.recordAt(r); x.session != idx || x.prev != prev {
				t.Fatalf("record %q has wrong list links", f.table.nameAt(r))
			}
			found++
		}
		for seq, c := range entry.claims {
			if c.Seq != seq || c.Session != id || !n.inQueue[c] {
				t.Fatalf("session %v indexes claim %v/%d under number %d", id, c.Session, c.Seq, seq)
			}
		}
		switch {
		case entry.id != id || f.registry.Session(id) == nil || found != n.requests[id]:
			t.Fatalf("session %v has %d requests, not %d; session in the registry: %v", id, found, n.requests[id], f.registry.Session(id))
		case entry.waits != n.waits[id]:
			t.Fatalf("session %v has %d waiting claims, counted as %d", id, n.waits[id], entry.waits)
		case entry.claims != nil && len(entry.claims) == 0:
			t.Fatalf("session %v retains an empty claim map", id)
		}
	}
}

// checkServiceSessions checks that the state of the lock service refers only to live sessions and claims. Their
// timeouts are added to n.timers.
func (n *checker) checkServiceSessions(t Reporter, f *FSM) {
	t.Helper()
	for id, state := range f.serviceSessions {
		if f.registry.Session(id) == nil {
			t.Fatalf("lock-service session %v has ended but still has state", id)
		}
		for seq, ct := range state.timeouts {
			c := f.table.claimByNumber(id, ct.Name, seq)
			// A hold keeps its timeout only if its caller has disconnected (Abandoned), or if the FSM serves a slot (a
			// shard of the in-memory fast tier), where the timeout is the hold's lease. The entry under
			// sessionExtensionSeq belongs to no claim: it times a period during which the session cannot expire.
			if seq != sessionExtensionSeq && (c == nil || c.Holds() && !ct.Abandoned && !f.inFastTier) {
				t.Fatalf("%q: a timeout runs for %v/%d, which needs none", ct.Name, id, seq)
			}
			n.timers[timeoutID(id, ct)] = ct.Duration
		}
	}
}

// checkTimers checks that exactly the expected timers are running.
func (n *checker) checkTimers(t Reporter, f *FSM) {
	t.Helper()
	running := map[TimerID]time.Duration{}
	for id, x := range f.timers {
		running[id] = x.d
		switch {
		case id.Kind == ClaimTimeout, id.Kind == AbandonedTimeout: // see checkServiceSessions
		case id.Kind == LockDelay && !f.table.has(x.queue):
			t.Fatalf("%v of %d runs for a queue that is gone", id.Kind, id.RequestSeq)
		case id.Kind != LockDelay && (!n.inQueue[x.claim] || x.claim.Session != id.Session || x.claim.Seq != id.RequestSeq):
			t.Fatalf("%v of %v/%d runs for a claim that is gone", id.Kind, id.Session, id.RequestSeq)
		}
	}
	if !maps.Equal(running, n.timers) {
		t.Fatalf("running timers: %v, want %v", running, n.timers)
	}
}
