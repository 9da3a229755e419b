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

// pages is how many pages the table has. It sets the order of queues in a snapshot,
// so it is part of the format.
const Pages = 1 << 12

// A table is every lock that is held or waited for. One that is held alone
// and has no waiter is a record in a page; any other is a queue.Queue. Which of the
// two a lock is shows nowhere: not in an effect, not in a snapshot.
type table struct {
	page *[Pages]*page // nil for one that had nothing on it yet: most of an idle group's
	n    int

	captures []*Capture
	trackers []*Tracker
	tracked  int // how many names they hold
	indexes  map[*queue.Queue]*queueIndex

	members []member // of sessions; the first is nobody
	queued  int      // how many claims they have in queues
	byID    map[sessions.ID]uint32
	vacant  []uint32
	recent  uint32 // the member that was looked up last: a batch is mostly of one session
	warmth  uint32
}

// noPages are those of every table that has had no lock, and are never written. A client has such a table for each
// group and slot.
var noPages [Pages]*page

// A spot is where a name is in the table, or would be.
type spot struct {
	hash  uint32
	page  int
	name  string       // valid for as long as the caller's
	slot  int          // of its record, or -1
	queue *queue.Queue // or nil
}

var hashTable = crc32.MakeTable(crc32.Castagnoli)

// Hash is a hash of a name that is the same everywhere and for good.
func Hash(name string) uint32 {
	b := unsafe.Slice(unsafe.StringData(name), len(name)) // only read, and not kept
	return crc32.Update(0, hashTable, b)
}

func PageOf(hash uint32) int { return int(hash % Pages) }

// spotOf tells where a name is to be looked for.
func spotOf(hash uint32, name string) spot {
	return spot{hash: hash, page: PageOf(hash), name: name, slot: -1}
}

// seek finds a name whose hash this is.
func (t *table) seek(hash uint32, name string) spot {
	s := spotOf(hash, name)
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

// begun returns page i, for what is to be put on it.
func (t *table) begun(i int) *page {
	if t.page == &noPages {
		t.page = new([Pages]*page)
	}
	if t.page[i] == nil {
		t.page[i] = new(page)
	}
	return t.page[i]
}

// free reports whether nobody holds or waits for the name.
func (s *spot) free() bool { return s.queue == nil && s.slot < 0 }

// full reports whether page i has no room for so many more locks. It has room for a
// million, of four thousand million in all, so names would have to be chosen for it.
func (t *table) full(i, more int) bool {
	p := t.page[i]
	return p != nil && p.live+len(p.queues)+more > MaxSlots
}

// inUse reports whether anybody holds or waits for the name.
func (s *spot) inUse() bool { return s.slot >= 0 || s.queue != nil && s.queue.InUse() }

// counted reports whether the name is in use as a counted lock.
func (s *spot) counted() bool { return s.queue != nil && s.queue.InUse() && s.queue.Limit() > 0 }

// grantable reports whether the name, which is not free, can be granted at once to
// a claim that fits its mode.
func (s *spot) grantable(c *queue.Claim) bool { return s.queue != nil && s.queue.Free(c) }

// hopeful reports whether the name, which cannot be granted at once, may lie idle with a process
// that keeps it: then a request that only tries waits for that process's word.
func (s *spot) hopeful() bool {
	return s.queue != nil && s.queue.Hopeful() && s.queue.Waiting() < wire.MaxWaiters
}

// waiting returns how many wait for the name.
func (s *spot) waiting() uint64 {
	if s.queue == nil {
		return 0
	}
	return uint64(s.queue.Waiting())
}

// warm reads, for locks with these hashes, what will be looked at when their turn
// comes, and nothing comes of it. In a large table each look is a wait for memory;
// here none depends on the one before, so the processor has many under way at once.
func (t *table) warm(hashes []uint32) {
	var sum uint32
	for _, h := range hashes {
		if p := t.page[PageOf(h)]; p != nil && len(p.index) > 0 {
			sum += p.index[p.home(h)]
		}
	}
	for _, h := range hashes {
		if r := t.page[PageOf(h)].likely(h); r != nil {
			sum += uint32(r.seq) + uint32(r.next) // its first and last bytes: it may lie in two cache lines
		}
	}
	for _, h := range hashes {
		p := t.page[PageOf(h)]
		if r := p.likely(h); r != nil && int(r.name) < len(p.names) {
			sum += uint32(p.names[r.name])
		}
	}
	t.warmth = sum // so that the reads are not thought idle
}

// wait puts a session's claim at the end of a queue.
func (t *table) wait(l *queue.Queue, c *queue.Claim) {
	t.place(l, c)
	t.index(c)
}

// place is wait for a claim that is indexed together with others.
func (t *table) place(l *queue.Queue, c *queue.Claim) {
	l.Wait(c)
	if x := t.built(l); x != nil {
		x.add(c)
	}
	t.members[t.member(c.Session)].places++
}

// served notes that a claim's wait is over.
func (t *table) served(c *queue.Claim) { t.members[t.member(c.Session)].places-- }

// leave takes a claim out of its queue, which is to be looked after.
func (t *table) leave(c *queue.Claim) {
	t.touchQueue(c.Queue())
	if !c.Holds() {
		t.served(c)
	}
	c.Leave()
}

// hold stores a lock that is held alone at a spot that is free. Who holds it is in
// the record, the rest is filled in.
func (t *table) hold(s spot, x record) {
	t.touch(s.page, s.name)
	if len(t.trackers) > 0 {
		t.track(s.name)
	}
	p, own := t.begun(s.page), &t.members[x.member]
	x.next = own.first
	slot := p.add(x, s.hash, s.name)
	r := refOf(s.page, slot)
	if own.first != 0 {
		t.at(own.first).prev = r
	}
	own.first = r
	own.alone++
	t.n++
}

func (t *table) at(r ref) *record { return &t.page[r.page()].records[r.slot()] }

// held returns the record of a claim, or 0.
func (t *table) held(m, hash uint32, seq uint64) ref {
	i := PageOf(hash)
	if slot := t.page[i].claimed(hash, m, seq); slot >= 0 {
		return refOf(i, slot)
	}
	return 0
}

// drop forgets a record, and with it the lock. The hash is that of its name.
func (t *table) drop(r ref, hash uint32) {
	i := r.page()
	p := t.page[i]
	t.touch(i, t.nameAt(r))
	t.unchain(r)
	p.remove(r.slot(), hash)
	if len(p.records) >= 64 && 4*p.live < len(p.records) {
		t.squeeze(i)
	}
	t.n--
}

func (t *table) unchain(r ref) {
	x := t.at(r)
	t.members[x.member].alone--
	if x.prev != 0 {
		t.at(x.prev).next = x.next
	} else {
		t.members[x.member].first = x.next
	}
	if x.next != 0 {
		t.at(x.next).prev = x.prev
	}
}

// squeeze gives back the room of a page's better days: its records move up.
func (t *table) squeeze(i int) {
	p := t.page[i]
	to := 0
	for slot := range p.records {
		x := p.records[slot]
		if x.member == 0 {
			continue
		}
		p.records[to] = x
		r := refOf(i, to)
		if x.prev != 0 {
			t.at(x.prev).next = r
		} else {
			t.members[x.member].first = r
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
		p.enter(Hash(p.name(&p.records[slot])), slot)
	}
	p.repack()
}

// nameAt returns the name of a record, good until the next change.
func (t *table) nameAt(r ref) string { return t.page[r.page()].name(t.at(r)) }

// has reports whether a queue is in the table.
func (t *table) has(l *queue.Queue) bool {
	p := t.page[PageOf(Hash(l.Name))]
	return p != nil && p.queues[l.Name] == l
}

// claimOf returns a record's claim.
func (t *table) claimOf(x *record) queue.Claim {
	return queue.Claim{Session: t.members[x.member].id, Seq: x.seq, Mode: queue.Exclusive, At: x.at.unix()}
}

// edit returns the queue at a spot that is not free, for a change: a claim is to
// wait behind its holder.
func (t *table) edit(s spot) *queue.Queue {
	t.touch(s.page, s.name)
	if s.queue != nil {
		return s.queue
	}
	p := t.page[s.page]
	x := p.records[s.slot]
	c := t.claimOf(&x)
	l := &queue.Queue{Name: strings.Clone(p.name(&x))}
	t.addQueue(s.page, l)
	t.unchain(refOf(s.page, s.slot))
	p.remove(s.slot, s.hash)
	l.Hold(&c, x.token)
	t.index(&c)
	return l
}

// open is edit for a spot that may be free.
func (t *table) open(s spot) *queue.Queue {
	if !s.free() {
		return t.edit(s)
	}
	t.touch(s.page, s.name)
	l := &queue.Queue{Name: strings.Clone(s.name)}
	t.addQueue(s.page, l)
	t.n++
	return l
}

// addQueue adds a queue whose name is not among the queues.
func (t *table) addQueue(i int, l *queue.Queue) {
	if len(t.trackers) > 0 {
		t.track(l.Name)
	}
	p := t.begun(i)
	if p.queues == nil {
		p.queues = make(map[string]*queue.Queue)
	}
	p.queues[l.Name] = l
}

func (t *table) removeQueue(i int, l *queue.Queue) {
	p := t.page[i]
	delete(p.queues, l.Name)
	if len(p.queues) == 0 {
		p.queues = nil // a map keeps the room of its best days
	}
}

// settle puts a queue that has changed where it belongs: a queue that nobody holds is
// forgotten, and one that is held alone becomes a record again.
func (t *table) settle(l *queue.Queue) {
	t.trimIndex(l)
	s := spotOf(Hash(l.Name), l.Name)
	c := l.Alone()
	if c == nil && !l.Empty() {
		return
	}
	t.removeQueue(s.page, l)
	t.n--
	if c != nil {
		t.unindex(c)
		t.holdClaim(s, c)
	}
}

// holdClaim stores what a claim holds alone.
func (t *table) holdClaim(s spot, c *queue.Claim) {
	t.hold(s, record{seq: c.Seq, token: c.Token, at: millisOf(c.At), member: t.member(c.Session)})
}

// allQueues yields the queues: every lock that is not a record.
func (t *table) allQueues(yield func(*queue.Queue) bool) {
	for _, p := range t.page[:] {
		if p == nil {
			continue
		}
		for _, l := range p.queues {
			if !yield(l) {
				return
			}
		}
	}
}

// queue returns a name's queue, for a look and not for a change, or nil if nobody
// holds or waits for it.
func (t *table) queue(name string) *queue.Queue {
	s := t.seek(Hash(name), name)
	if s.slot < 0 {
		return s.queue
	}
	return new(recordView).of(t, t.page[s.page], s.slot)
}

// claim returns the claim that a live session has on a name, for a look, or nil.
func (t *table) claim(id sessions.ID, name string, seq uint64) *queue.Claim {
	m := t.byID[id] // not member, which notes what it found: looks may run side by side
	if m == 0 {
		return nil
	}
	if r := t.held(m, Hash(name), seq); r != 0 {
		c := t.claimOf(t.at(r))
		c.Token = t.at(r).token
		return &c
	}
	return t.members[m].claims[seq]
}

// names returns the names on page i, in no order, good until the next change.
func (t *table) names(i int) []string {
	p := t.page[i]
	if p.empty() {
		return nil
	}
	names := slices.Collect(maps.Keys(p.queues))
	for slot := range p.records {
		if x := &p.records[slot]; x.member != 0 {
			names = append(names, p.name(x))
		}
	}
	return names
}
