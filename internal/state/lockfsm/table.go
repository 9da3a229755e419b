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
// representation affects neither the results of log entries nor snapshots.
type table struct {
	pages    *[Pages]*page // a page is nil until first used, as most are in an idle group
	numLocks int           // number of locks

	captures []*Capture                   // copy-on-write snapshots in progress
	trackers []*Tracker                   // feeds of the names that come into use, which keep lock listings current
	tracked  int                          // total names buffered in trackers
	indexes  map[*queue.Queue]*queueIndex // search indexes of long queues

	sessions         []sessionEntry         // index 0 is unused and means "no session"
	requestsInQueues int                    // number of requests that live sessions have in queues
	byID             map[sessions.ID]uint32 // index into sessions
	freeSessions     []uint32               // unused indexes in sessions
	lastSession      uint32                 // cached result of sessionIndex; a batch mostly uses one session
	prefetchSink     uint32                 // written by prefetch and never read
}

// noPages is the shared, read-only page array of all tables that have never had a lock. A client (a process without a
// replica) has one such table for each Raft group, and for each slot (a shard of the in-memory fast tier) that it uses.
var noPages [Pages]*page

// A cursor is the position of a name in the table, or the position where it would be inserted.
type cursor struct {
	hash       uint32
	page       int
	name       string       // aliases the caller's string
	recordSlot int          // index in the page's records, or -1
	queue      *queue.Queue // nil unless the lock is a queue
}

var crcTable = crc32.MakeTable(crc32.Castagnoli)

// Hash returns the hash of a lock name. It is part of the format and must never change.
func Hash(name string) uint32 {
	b := unsafe.Slice(unsafe.StringData(name), len(name)) // read only, and not retained
	return crc32.Update(0, crcTable, b)
}

// PageOf returns the page that holds the names with this hash.
func PageOf(hash uint32) int { return int(hash % Pages) }

// newCursor returns a cursor for a name without looking it up.
func newCursor(hash uint32, name string) cursor {
	return cursor{hash: hash, page: PageOf(hash), name: name, recordSlot: -1}
}

// seek looks up a name. hash must be Hash(name).
func (t *table) seek(hash uint32, name string) cursor {
	pos := newCursor(hash, name)
	p := t.pages[pos.page]
	if p == nil {
		return pos
	}
	pos.queue = p.queues[name]
	if pos.queue == nil {
		pos.recordSlot = p.find(pos.hash, name)
	}
	return pos
}

// ensurePage returns page i for writing, allocating it if necessary.
func (t *table) ensurePage(i int) *page {
	if t.pages == &noPages {
		t.pages = new([Pages]*page)
	}
	if t.pages[i] == nil {
		t.pages[i] = new(page)
	}
	return t.pages[i]
}

// isFree reports whether the name has neither a record nor a queue.
func (pos *cursor) isFree() bool { return pos.queue == nil && pos.recordSlot < 0 }

// pageLacksRoom reports whether page i lacks space for that many more locks. A page holds a million locks (MaxSlots,
// which counts both records and queues) and the table four billion, so in practice only deliberately colliding names
// fill a page.
func (t *table) pageLacksRoom(i, more int) bool {
	p := t.pages[i]
	return p != nil && p.live+len(p.queues)+more > MaxSlots
}

// inUse reports whether the name has a holder or a waiter.
func (pos *cursor) inUse() bool { return pos.recordSlot >= 0 || pos.queue != nil && pos.queue.InUse() }

// isSemaphore reports whether the name is in use as a lock with permits.
func (pos *cursor) isSemaphore() bool {
	return pos.queue != nil && pos.queue.InUse() && pos.queue.Limit() > 0
}

// grantable reports whether the name, which is in the table, can be granted immediately to a claim of a matching mode.
// Queue.Free reports whether the lock is free for c.
func (pos *cursor) grantable(c *queue.Claim) bool { return pos.queue != nil && pos.queue.Free(c) }

// mayBeCachedIdle reports whether a name that cannot be granted immediately might nevertheless be unused. A process
// that caches a lock keeps holding it after a release, for reuse. A non-blocking request then waits until that process
// reports whether one of its callers has the lock. Queue.Hopeful reports whether such a wait could succeed.
func (pos *cursor) mayBeCachedIdle() bool {
	return pos.queue != nil && pos.queue.Hopeful() && pos.queue.Waiting() < wire.MaxWaiters
}

// waiting returns the number of waiters.
func (pos *cursor) waiting() uint64 {
	if pos.queue == nil {
		return 0
	}
	return uint64(pos.queue.Waiting())
}

// prefetch reads the memory that lookups of these hashes will need, to bring it into the CPU cache. In a large table
// each lookup is a cache miss. The loads here are independent, so the processor can overlap them.
func (t *table) prefetch(hashes []uint32) {
	var sum uint32
	for _, h := range hashes {
		if p := t.pages[PageOf(h)]; p != nil && len(p.index) > 0 {
			sum += p.index[p.probeStart(h)]
		}
	}
	for _, h := range hashes {
		if r := t.pages[PageOf(h)].prefetchTarget(h); r != nil {
			sum += uint32(r.seq) + uint32(r.next) // first and last bytes: a record may span two cache lines
		}
	}
	for _, h := range hashes {
		p := t.pages[PageOf(h)]
		if r := p.prefetchTarget(h); r != nil && int(r.nameOffset) < len(p.names) {
			sum += uint32(p.names[r.nameOffset])
		}
	}
	t.prefetchSink = sum // keeps the compiler from removing the loads
}

// enqueue appends a claim to a queue and adds it to its session's entry.
func (t *table) enqueue(q *queue.Queue, c *queue.Claim) {
	t.addWaiter(q, c)
	t.addToSession(c)
}

// addWaiter appends a claim to a queue and counts the wait, but does not add the claim to its session's entry. A
// multi-name request has one claim per name, and the entry lists only the first.
func (t *table) addWaiter(q *queue.Queue, c *queue.Claim) {
	q.Wait(c) // does not block
	if x := t.existingSearchIndex(q); x != nil {
		x.add(c)
	}
	t.sessions[t.sessionIndex(c.Session)].waits++
}

// endWait decrements the wait count of the claim's session.
func (t *table) endWait(c *queue.Claim) { t.sessions[t.sessionIndex(c.Session)].waits-- }

// leave removes a claim from its queue. The caller must then grant the next waiters.
func (t *table) leave(c *queue.Claim) {
	t.saveQueueBeforeChange(c.Queue())
	if !c.Holds() {
		t.endWait(c)
	}
	c.Leave()
}

// addRecord stores an uncontended lock at a free cursor. x describes the holder; addRecord fills in the name and the
// links.
func (t *table) addRecord(pos cursor, x record) {
	t.saveBeforeChange(pos.page, pos.name)
	if len(t.trackers) > 0 {
		t.track(pos.name)
	}
	p, entry := t.ensurePage(pos.page), &t.sessions[x.session]
	x.next = entry.firstRecord
	slot := p.add(x, pos.hash, pos.name)
	r := refOf(pos.page, slot)
	if entry.firstRecord != 0 {
		t.recordAt(entry.firstRecord).prev = r
	}
	entry.firstRecord = r
	entry.numRecords++
	t.numLocks++
}

func (t *table) recordAt(r recordRef) *record { return &t.pages[r.page()].records[r.slot()] }

// findRecord returns the record that a session holds under request number seq, or 0.
func (t *table) findRecord(sessionIdx, hash uint32, seq uint64) recordRef {
	i := PageOf(hash)
	if slot := t.pages[i].findByRequest(hash, sessionIdx, seq); slot >= 0 {
		return refOf(i, slot)
	}
	return 0
}

// removeRecord deletes a record, which frees the lock. hash is the hash of its name.
func (t *table) removeRecord(r recordRef, hash uint32) {
	i := r.page()
	p := t.pages[i]
	t.saveBeforeChange(i, t.nameAt(r))
	t.unlinkRecord(r)
	p.remove(r.slot(), hash)
	if len(p.records) >= 64 && 4*p.live < len(p.records) {
		t.compactPage(i)
	}
	t.numLocks--
}

// unlinkRecord removes a record from its session's list.
func (t *table) unlinkRecord(r recordRef) {
	x := t.recordAt(r)
	t.sessions[x.session].numRecords--
	if x.prev != 0 {
		t.recordAt(x.prev).next = x.next
	} else {
		t.sessions[x.session].firstRecord = x.next
	}
	if x.next != 0 {
		t.recordAt(x.next).prev = x.prev
	}
}

// compactPage shrinks page i by moving its live records to the front.
func (t *table) compactPage(i int) {
	p := t.pages[i]
	to := 0
	for slot := range p.records {
		x := p.records[slot]
		if x.session == 0 {
			continue
		}
		p.records[to] = x
		r := refOf(i, to)
		if x.prev != 0 {
			t.recordAt(x.prev).next = r
		} else {
			t.sessions[x.session].firstRecord = r
		}
		if x.next != 0 {
			t.recordAt(x.next).prev = r
		}
		to++
	}
	p.records = slices.Clone(p.records[:to])
	p.free, p.index = 0, nil
	p.growIndex(to + 1) // allocates an empty index, with room for one more record
	for slot := range p.records {
		p.insertIndex(Hash(p.name(&p.records[slot])), slot)
	}
	p.compactNames()
}

// nameAt returns the name of a record. The result is valid until the table changes.
func (t *table) nameAt(r recordRef) string { return t.pages[r.page()].name(t.recordAt(r)) }

// has reports whether a queue is in the table.
func (t *table) has(q *queue.Queue) bool {
	p := t.pages[PageOf(Hash(q.Name))]
	return p != nil && p.queues[q.Name] == q
}

// claimOf returns the claim that a record represents, without its token.
func (t *table) claimOf(x *record) queue.Claim {
	return queue.Claim{Session: t.sessions[x.session].id, Seq: x.seq, Mode: queue.Exclusive, At: x.at.unixMilli()}
}

// expandToQueue returns the queue at a cursor for modification, converting a record into a queue if necessary. The
// cursor must not be free.
func (t *table) expandToQueue(pos cursor) *queue.Queue {
	t.saveBeforeChange(pos.page, pos.name)
	if pos.queue != nil {
		return pos.queue
	}
	p := t.pages[pos.page]
	x := p.records[pos.recordSlot]
	c := t.claimOf(&x)
	q := &queue.Queue{Name: strings.Clone(p.name(&x))}
	t.addQueue(pos.page, q)
	t.unlinkRecord(refOf(pos.page, pos.recordSlot))
	p.remove(pos.recordSlot, pos.hash)
	q.Hold(&c, x.token)
	t.addToSession(&c)
	return q
}

// ensureQueue is like expandToQueue but creates an empty queue if the cursor is free.
func (t *table) ensureQueue(pos cursor) *queue.Queue {
	if !pos.isFree() {
		return t.expandToQueue(pos)
	}
	t.saveBeforeChange(pos.page, pos.name)
	q := &queue.Queue{Name: strings.Clone(pos.name)}
	t.addQueue(pos.page, q)
	t.numLocks++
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
	p := t.pages[i]
	delete(p.queues, q.Name)
	if len(p.queues) == 0 {
		p.queues = nil // Go maps never shrink
	}
}

// compactQueue is called after a queue has changed. It deletes an empty queue, and converts an uncontended one back
// into a record.
func (t *table) compactQueue(q *queue.Queue) {
	t.trimIndex(q)
	pos := newCursor(Hash(q.Name), q.Name)
	c := q.Alone() // the only claim, if a record can represent it
	if c == nil && !q.Empty() {
		return
	}
	t.removeQueue(pos.page, q)
	t.numLocks--
	if c != nil {
		t.removeFromSession(c)
		t.addClaimRecord(pos, c)
	}
}

// addClaimRecord stores an uncontended claim as a record.
func (t *table) addClaimRecord(pos cursor, c *queue.Claim) {
	t.addRecord(pos, record{seq: c.Seq, token: c.Token, at: millisOf(c.At), session: t.sessionIndex(c.Session)})
}

// allQueues yields every lock that is not a record.
func (t *table) allQueues(yield func(*queue.Queue) bool) {
	for _, p := range t.pages[:] {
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
	pos := t.seek(Hash(name), name)
	if pos.recordSlot < 0 {
		return pos.queue
	}
	return new(recordView).asQueue(t, t.pages[pos.page], pos.recordSlot)
}

// queuesOf returns the queues of the names that are in use, for a caller that is about to read them. Each step is a loop of
// its own, so that the processor overlaps the cache misses: see prefetch.
func (t *table) queuesOf(names []string) []*queue.Queue {
	var sum byte
	for _, name := range names {
		sum += firstByte(name)
	}
	queues := make([]*queue.Queue, 0, len(names))
	for _, name := range names {
		if q := t.queue(name); q != nil {
			queues = append(queues, q)
		}
	}
	for _, q := range queues {
		sum += byte(q.Holding()) + byte(len(q.Delays())) // a queue spans two cache lines
	}
	for _, q := range queues {
		for c := range q.Holders() {
			sum += byte(c.Seq) + byte(len(c.Value))
			break
		}
	}
	for _, q := range queues {
		for c := range q.Holders() {
			sum += firstByte(c.Value)
			break
		}
	}
	keepLoads(sum)
	return queues
}

// keepLoads keeps the compiler from removing the loads of its argument. Readers run concurrently, so they cannot write
// prefetchSink.
//
//go:noinline
func keepLoads(byte) {}

func firstByte(s string) byte {
	if s == "" {
		return 0
	}
	return s[0]
}

// claim returns the claim of a live session with the given number, or nil. The result is read-only.
func (t *table) claim(id sessions.ID, name string, seq uint64) *queue.Claim {
	sessionIdx := t.byID[id] // not sessionIndex, which writes its cache: readers may run concurrently
	if sessionIdx == 0 {
		return nil
	}
	if r := t.findRecord(sessionIdx, Hash(name), seq); r != 0 {
		c := t.claimOf(t.recordAt(r))
		c.Token = t.recordAt(r).token
		return &c
	}
	return t.sessions[sessionIdx].claims[seq]
}

// names returns the names on page i in no particular order. They are valid until the table changes.
func (t *table) names(i int) []string {
	p := t.pages[i]
	if p.empty() {
		return nil
	}
	names := slices.AppendSeq(make([]string, 0, len(p.queues)+p.live), maps.Keys(p.queues))
	for slot := range p.records {
		if x := &p.records[slot]; x.session != 0 {
			names = append(names, p.name(x))
		}
	}
	return names
}
