package lockfsm

import (
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"unsafe"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Pages is the number of pages in the lock table. It determines the order of queues in a snapshot, so it is part of the
// format.
const Pages = 1 << 12

// A table stores every lock that is held or waited for, partitioned into pages by name hash. An uncontended exclusive
// lock without options is a compact record, and any other lock is a queue.Queue of claims (lock requests). The
// representation is not visible in effects or snapshots.
type table struct {
	page *[Pages]*page // a page is nil until first used, as most are in an idle group
	n    int           // number of locks

	captures []*Capture                   // copy-on-write snapshots in progress
	trackers []*Tracker                   // collectors of newly used names
	tracked  int                          // total names buffered in trackers
	indexes  map[*queue.Queue]*queueIndex // search indexes of long queues

	sessions     []sessionEntry         // index 0 is unused and means "no session"
	queued       int                    // number of requests that live sessions have in queues
	byID         map[sessions.ID]uint32 // index into sessions
	freeSessions []uint32               // unused indexes in sessions
	lastSession  uint32                 // cached result of sessionIndex; a batch mostly uses one session
	prefetchSink uint32                 // written by prefetch and never read
}

// noPages is the shared, read-only page array of all tables that have never had a lock. A client (a process without a
// replica) has one such table for each partition of the names.
var noPages [Pages]*page

// A cursor is the position of a name in the table, or the position where it would be inserted.
type cursor struct {
	hash  uint32
	page  int
	name  string       // aliases the caller's string
	slot  int          // index in the page's records, or -1
	queue *queue.Queue // nil unless the lock is a queue
}

var hashTable = crc32.MakeTable(crc32.Castagnoli)

// Hash returns the hash of a lock name. It is part of the format and must never change.
func Hash(name string) uint32 {
	b := unsafe.Slice(unsafe.StringData(name), len(name)) // read only, and not retained
	return crc32.Update(0, hashTable, b)
}

// PageOf returns the page that holds the names with this hash.
func PageOf(hash uint32) int { return int(hash % Pages) }

// newCursor returns a cursor for a name without looking it up.
func newCursor(hash uint32, name string) cursor {
	return cursor{hash: hash, page: PageOf(hash), name: name, slot: -1}
}

// seek looks up a name. hash must be Hash(name).
func (t *table) seek(hash uint32, name string) cursor {
	s := newCursor(hash, name)
	p := t.page[s.page]
	if p == nil {
		return s
	}
	s.queue = p.queues[name]
	if s.queue == nil {
		s.slot = p.find(s.hash, name)
	}
	return s
}

// ensurePage returns page i for writing, allocating it if necessary.
func (t *table) ensurePage(i int) *page {
	if t.page == &noPages {
		t.page = new([Pages]*page)
	}
	if t.page[i] == nil {
		t.page[i] = new(page)
	}
	return t.page[i]
}

// free reports whether the name has neither a record nor a queue.
func (s *cursor) free() bool { return s.queue == nil && s.slot < 0 }

// full reports whether page i lacks space for that many more locks. A page holds a million locks and the table four
// billion, so in practice only deliberately colliding names fill a page.
func (t *table) full(i, more int) bool {
	p := t.page[i]
	return p != nil && p.live+len(p.queues)+more > MaxSlots
}

// inUse reports whether the name has a holder or a waiter.
func (s *cursor) inUse() bool { return s.slot >= 0 || s.queue != nil && s.queue.InUse() }

// counted reports whether the name is in use as a counted lock (a semaphore).
func (s *cursor) counted() bool { return s.queue != nil && s.queue.InUse() && s.queue.Limit() > 0 }

// grantable reports whether the name, which is not free, can be granted immediately to a claim of a matching mode.
func (s *cursor) grantable(c *queue.Claim) bool { return s.queue != nil && s.queue.Free(c) }

// mayBeIdle reports whether the name, which cannot be granted immediately, may be cached but idle in its holder's
// process. A non-blocking request then waits until that process reports whether the lock is in use.
func (s *cursor) mayBeIdle() bool {
	return s.queue != nil && s.queue.Hopeful() && s.queue.Waiting() < wire.MaxWaiters
}

// waiting returns the number of waiters.
func (s *cursor) waiting() uint64 {
	if s.queue == nil {
		return 0
	}
	return uint64(s.queue.Waiting())
}

// prefetch reads the memory that lookups of these hashes will need, to bring it into the CPU cache. In a large table
// each lookup is a cache miss. The loads here are independent, so the processor can overlap them.
func (t *table) prefetch(hashes []uint32) {
	var sum uint32
	for _, h := range hashes {
		if p := t.page[PageOf(h)]; p != nil && len(p.index) > 0 {
			sum += p.index[p.probeStart(h)]
		}
	}
	for _, h := range hashes {
		if r := t.page[PageOf(h)].prefetchTarget(h); r != nil {
			sum += uint32(r.seq) + uint32(r.next) // first and last bytes: a record may span two cache lines
		}
	}
	for _, h := range hashes {
		p := t.page[PageOf(h)]
		if r := p.prefetchTarget(h); r != nil && int(r.name) < len(p.names) {
			sum += uint32(p.names[r.name])
		}
	}
	t.prefetchSink = sum // keeps the compiler from removing the loads
}

// enqueue appends a claim to a queue and indexes it under its session.
func (t *table) enqueue(q *queue.Queue, c *queue.Claim) {
	t.enqueuePart(q, c)
	t.index(c)
}

// enqueuePart is enqueue without the session index, which has only the first part of a multi-name request.
func (t *table) enqueuePart(q *queue.Queue, c *queue.Claim) {
	q.Wait(c)
	if x := t.existingIndex(q); x != nil {
		x.add(c)
	}
	t.sessions[t.sessionIndex(c.Session)].waits++
}

// endWait decrements the wait count of the claim's session.
func (t *table) endWait(c *queue.Claim) { t.sessions[t.sessionIndex(c.Session)].waits-- }

// leave removes a claim from its queue. The caller must then grant the next waiters.
func (t *table) leave(c *queue.Claim) {
	t.beforeQueueWrite(c.Queue())
	if !c.Holds() {
		t.endWait(c)
	}
	c.Leave()
}

// addRecord stores an uncontended lock at a free cursor. x describes the holder; addRecord fills in the name and the
// links.
func (t *table) addRecord(s cursor, x record) {
	t.beforeWrite(s.page, s.name)
	if len(t.trackers) > 0 {
		t.track(s.name)
	}
	p, entry := t.ensurePage(s.page), &t.sessions[x.session]
	x.next = entry.first
	slot := p.add(x, s.hash, s.name)
	r := refOf(s.page, slot)
	if entry.first != 0 {
		t.at(entry.first).prev = r
	}
	entry.first = r
	entry.numRecords++
	t.n++
}

func (t *table) at(r ref) *record { return &t.page[r.page()].records[r.slot()] }

// findRecord returns the record that a session holds under request number seq, or 0.
func (t *table) findRecord(sessionIdx, hash uint32, seq uint64) ref {
	i := PageOf(hash)
	if slot := t.page[i].findByRequest(hash, sessionIdx, seq); slot >= 0 {
		return refOf(i, slot)
	}
	return 0
}

// removeRecord deletes a record, which frees the lock. hash is the hash of its name.
func (t *table) removeRecord(r ref, hash uint32) {
	i := r.page()
	p := t.page[i]
	t.beforeWrite(i, t.nameAt(r))
	t.unlinkRecord(r)
	p.remove(r.slot(), hash)
	if len(p.records) >= 64 && 4*p.live < len(p.records) {
		t.compactPage(i)
	}
	t.n--
}

// unlinkRecord removes a record from its session's list.
func (t *table) unlinkRecord(r ref) {
	x := t.at(r)
	t.sessions[x.session].numRecords--
	if x.prev != 0 {
		t.at(x.prev).next = x.next
	} else {
		t.sessions[x.session].first = x.next
	}
	if x.next != 0 {
		t.at(x.next).prev = x.prev
	}
}

// compactPage shrinks page i by moving its live records to the front.
func (t *table) compactPage(i int) {
	p := t.page[i]
	to := 0
	for slot := range p.records {
		x := p.records[slot]
		if x.session == 0 {
			continue
		}
		p.records[to] = x
		r := refOf(i, to)
		if x.prev != 0 {
			t.at(x.prev).next = r
		} else {
			t.sessions[x.session].first = r
		}
		if x.next != 0 {
			t.at(x.next).prev = r
		}
		to++
	}
	p.records = slices.Clone(p.records[:to])
	p.free, p.index = 0, nil
	p.reindex(to + 1)
	for slot := range p.records {
		p.insertIndex(Hash(p.name(&p.records[slot])), slot)
	}
	p.compactNames()
}

// nameAt returns the name of a record. The result is valid until the table changes.
func (t *table) nameAt(r ref) string { return t.page[r.page()].name(t.at(r)) }

// has reports whether a queue is in the table.
func (t *table) has(q *queue.Queue) bool {
	p := t.page[PageOf(Hash(q.Name))]
	return p != nil && p.queues[q.Name] == q
}

// claimOf returns the claim that a record represents, without its token.
func (t *table) claimOf(x *record) queue.Claim {
	return queue.Claim{Session: t.sessions[x.session].id, Seq: x.seq, Mode: queue.Exclusive, At: x.at.unix()}
}

// inflate returns the queue at a cursor for modification, converting a record into a queue if necessary. The cursor
// must not be free.
func (t *table) inflate(s cursor) *queue.Queue {
	t.beforeWrite(s.page, s.name)
	if s.queue != nil {
		return s.queue
	}
	p := t.page[s.page]
	x := p.records[s.slot]
	c := t.claimOf(&x)
	q := &queue.Queue{Name: strings.Clone(p.name(&x))}
	t.addQueue(s.page, q)
	t.unlinkRecord(refOf(s.page, s.slot))
	p.remove(s.slot, s.hash)
	q.Hold(&c, x.token)
	t.index(&c)
	return q
}

// ensureQueue is like inflate but creates an empty queue if the cursor is free.
func (t *table) ensureQueue(s cursor) *queue.Queue {
	if !s.free() {
		return t.inflate(s)
	}
	t.beforeWrite(s.page, s.name)
	q := &queue.Queue{Name: strings.Clone(s.name)}
	t.addQueue(s.page, q)
	t.n++
	return q
}

// addQueue adds a queue to page i, which must not have a queue of that name.
func (t *table) addQueue(i int, q *queue.Queue) {
	if len(t.trackers) > 0 {
		t.track(q.Name)
	}
	p := t.ensurePage(i)
	if p.queues == nil {
		p.queues = make(map[string]*queue.Queue)
	}
	p.queues[q.Name] = q
}

func (t *table) removeQueue(i int, q *queue.Queue) {
	p := t.page[i]
	delete(p.queues, q.Name)
	if len(p.queues) == 0 {
		p.queues = nil // Go maps never shrink
	}
}

// deflate is called after a queue has changed. It deletes an empty queue, and converts an uncontended one back into a
// record.
func (t *table) deflate(q *queue.Queue) {
	t.trimIndex(q)
	s := newCursor(Hash(q.Name), q.Name)
	c := q.Alone()
	if c == nil && !q.Empty() {
		return
	}
	t.removeQueue(s.page, q)
	t.n--
	if c != nil {
		t.unindex(c)
		t.addClaimRecord(s, c)
	}
}

// addClaimRecord stores an uncontended claim as a record.
func (t *table) addClaimRecord(s cursor, c *queue.Claim) {
	t.addRecord(s, record{seq: c.Seq, token: c.Token, at: millisOf(c.At), session: t.sessionIndex(c.Session)})
}

// allQueues yields every lock that is not a record.
func (t *table) allQueues(yield func(*queue.Queue) bool) {
	for _, p := range t.page[:] {
		if p == nil {
			continue
		}
		for _, q := range p.queues {
			if !yield(q) {
				return
			}
		}
	}
}

// queue returns a read-only queue for a name, or nil if the name is free.
func (t *table) queue(name string) *queue.Queue {
	s := t.seek(Hash(name), name)
	if s.slot < 0 {
		return s.queue
	}
	return new(recordView).load(t, t.page[s.page], s.slot)
}

// claim returns the claim of a live session with the given number, or nil. The result is read-only.
func (t *table) claim(id sessions.ID, name string, seq uint64) *queue.Claim {
	sessionIdx := t.byID[id] // not sessionIndex, which writes its cache: readers may run concurrently
	if sessionIdx == 0 {
		return nil
	}
	if r := t.findRecord(sessionIdx, Hash(name), seq); r != 0 {
		c := t.claimOf(t.at(r))
		c.Token = t.at(r).token
		return &c
	}
	return t.sessions[sessionIdx].claims[seq]
}

// names returns the names on page i in no particular order. They are valid until the table changes.
func (t *table) names(i int) []string {
	p := t.page[i]
	if p.empty() {
		return nil
	}
	names := slices.Collect(maps.Keys(p.queues))
	for slot := range p.records {
		if x := &p.records[slot]; x.session != 0 {
			names = append(names, p.name(x))
		}
	}
	return names
}
