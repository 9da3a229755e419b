package lockfsm

import (
	"math/bits"
	"slices"
	"strings"
	"unsafe"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A recordRef addresses a record by page and by slot, its index in the page's records. The zero value is nil.
type recordRef uint32

const (
	refPageBits = 12               // bits of a recordRef for the page number
	refSlotBits = 32 - refPageBits // bits of a recordRef for the slot
	// MaxSlots is the maximum number of locks per page. An acquire that would exceed it is rejected, so all replicas
	// must use the same value.
	MaxSlots = 1<<refSlotBits - 1
)

func refOf(page, slot int) recordRef { return recordRef(page<<refSlotBits|slot) + 1 }

func (r recordRef) page() int { return int(r-1) >> refSlotBits }
func (r recordRef) slot() int { return int(r-1) & (1<<refSlotBits - 1) }

// A record is the compact form of an uncontended lock: one exclusive holder without options, and no waiters. Nearly all
// locks are in this state. A record takes 40 bytes and has no pointers, so millions of them cost the garbage collector
// nothing. The idea comes from thin locks (Bacon et al., PLDI 1998).
type record struct {
	seq            uint64 // request number
	token          fencing.Token
	at             millis    // time of the grant
	lengthAndSpare uint16    // name length (low bits) and spare bytes after the name (high bits); a free slot keeps both for reuse
	session        uint32    // index of the holder's session; 0 for a free slot
	nameOffset     uint32    // offset of the name in page.names
	prev, next     recordRef // list of the session's records; in a free slot, next links the free list
}

const (
	lengthBits = 10
	maxSpare   = 1<<(16-lengthBits) - 1
	_          = uint(1<<lengthBits - 1 - wire.MaxName) // compile-time check that any name length fits
)

// length returns the length of the name, and capacity the number of bytes reserved for it.
func (r *record) length() int   { return int(r.lengthAndSpare & (1<<lengthBits - 1)) }
func (r *record) capacity() int { return r.length() + int(r.lengthAndSpare>>lengthBits) }

// millis is a Unix time in milliseconds stored in six bytes, which covers over 4,000 years on each side of 1970. Times
// outside that range are clamped.
type millis [3]uint16

func millisOf(at int64) millis {
	at = min(max(at, -1<<47), 1<<47-1)
	return millis{uint16(at), uint16(at >> 16), uint16(at >> 32)}
}

func (m millis) unixMilli() int64 { return int64(m[0]) | int64(m[1])<<16 | int64(int16(m[2]))<<32 }

// A page is one hash partition of the lock table. It holds queues, records, the records' names in one byte slice, and
// an open-addressing index over the records with linear probing.
//
// An index entry is 0 if empty. Otherwise it has slot+1 in the bits of entrySlotMask, and the name's hash in the other
// bits. The mask normally covers the low 12 bits (refPageBits). Overwriting those bits of the hash loses no
// information: they select the page, and are equal for all its names. Probing past an entry or moving it does not need
// to read the record. An index of 4,096 or more entries has a wider mask and keeps fewer hash bits, but is still
// correct.
type page struct {
	queues        map[string]*queue.Queue // locks that are not records; nil if empty
	index         []uint32
	records       []record
	names         []byte
	entrySlotMask uint32    // 2^n-1: the bits of an index entry that hold slot+1
	free          recordRef // head of the free list
	live          int       // number of records in use
	garbage       int       // bytes in names that belong to no record
}

// empty reports whether the page has no locks. A nil page has never been used.
func (p *page) empty() bool { return p == nil || p.live == 0 && p.queues == nil }

// name returns the name of a record without copying it. The result is valid until the page changes.
func (p *page) name(r *record) string {
	return unsafe.String(unsafe.SliceData(p.names[r.nameOffset:]), r.length())
}

// probeStart returns the index position at which probing starts for a hash or an index entry. It scales the hash to the
// length of the index.
func (p *page) probeStart(hash uint32) int {
	return int(uint64(hash&^p.entrySlotMask) * uint64(len(p.index)) >> 32)
}

// nextPos returns the index position after i, wrapping around.
func (p *page) nextPos(i int) int {
	if i++; i < len(p.index) {
		return i
	}
	return 0
}

// distance returns the number of probe steps from position i to position j.
func (p *page) distance(i, j int) int {
	if j >= i {
		return j - i
	}
	return j - i + len(p.index)
}

// find returns the slot of a name's record, or -1.
func (p *page) find(hash uint32, name string) int {
	return p.search(hash, func(r *record) bool { return p.name(r) == name })
}

// findByRequest returns the slot of the record that a session holds under request number seq, or -1.
func (p *page) findByRequest(hash, session uint32, seq uint64) int {
	return p.search(hash, func(r *record) bool { return r.session == session && r.seq == seq })
}

func (p *page) search(hash uint32, matches func(*record) bool) int {
	if p == nil || p.live == 0 {
		return -1
	}
	for i := p.probeStart(hash); ; i = p.nextPos(i) {
		e := p.index[i]
		if e == 0 {
			return -1
		}
		if (e^hash)&^p.entrySlotMask == 0 && matches(&p.records[e&p.entrySlotMask-1]) {
			return int(e&p.entrySlotMask) - 1
		}
	}
}

// prefetchTarget returns the record that a lookup of hash will probably find, or else the free record that the next
// acquire will use, or nil.
func (p *page) prefetchTarget(hash uint32) *record {
	if p == nil || len(p.index) == 0 {
		return nil
	}
	if e := p.index[p.probeStart(hash)]; e != 0 && (e^hash)&^p.entrySlotMask == 0 {
		return &p.records[e&p.entrySlotMask-1]
	}
	if p.free != 0 {
		return &p.records[p.free.slot()]
	}
	return nil
}

// add stores a record under a name that is not yet in the page, and returns its slot.
func (p *page) add(r record, hash uint32, name string) int {
	if 8*(p.live+1) > 5*len(p.index) { // load factor above 5/8: see growIndex
		p.growIndex(p.live + 1)
	}
	slot := len(p.records)
	if p.free != 0 {
		slot = p.free.slot()
		old := &p.records[slot]
		p.free = old.next
		r.nameOffset, r.lengthAndSpare = old.nameOffset, old.lengthAndSpare
		p.garbage -= old.capacity()
		*old = r
	} else {
		p.records = append(grow(p.records, 1), r)
	}
	p.setName(&p.records[slot], name)
	p.live++
	p.insertIndex(hash, slot)
	return slot
}

// setName stores the name of a record, reusing the record's capacity if it is large enough.
func (p *page) setName(r *record, name string) {
	capacity := r.capacity()
	if capacity < len(name) {
		p.garbage += capacity
		r.nameOffset, capacity = uint32(len(p.names)), len(name)
		p.names = append(grow(p.names, len(name)), name...)
	} else {
		copy(p.names[r.nameOffset:], name)
	}
	spare := min(capacity-len(name), maxSpare)
	p.garbage += capacity - len(name) - spare
	r.lengthAndSpare = uint16(spare<<lengthBits | len(name))
}

// grow returns s with capacity for n more elements. A large slice grows by an eighth at a time, which wastes half as
// much as append.
func grow[E any](s []E, n int) []E {
	const small = 64
	if len(s) < small || cap(s)-len(s) >= n {
		return slices.Grow(s, n)
	}
	n += len(s)
	return append(slices.Grow([]E(nil), n+n/8), s...)
}

func (p *page) insertIndex(hash uint32, slot int) {
	i := p.probeStart(hash)
	for p.index[i] != 0 {
		i = p.nextPos(i)
	}
	p.index[i] = hash&^p.entrySlotMask | uint32(slot+1)
}

// growIndex grows the index to a load factor of one half for n records. That leaves room for a quarter more before the
// load reaches 5/8, where probe sequences get long. No name is hashed again: entrySlotMask can only widen, so an old
// entry has every hash bit that the new entry stores.
func (p *page) growIndex(n int) {
	index, oldMask := p.index, p.entrySlotMask
	p.index = slices.Grow([]uint32(nil), max(8, 2*n))
	p.index = p.index[:cap(p.index)]
	clear(p.index)
	p.entrySlotMask = 1<<bits.Len(uint(max(Pages-1, len(p.index)))) - 1
	for _, e := range index {
		if e != 0 {
			p.insertIndex(e&^oldMask, int(e&oldMask)-1)
		}
	}
}

// remove deletes the record in a slot.
func (p *page) remove(slot int, hash uint32) {
	r := &p.records[slot]
	p.deleteIndex(slot, hash)
	p.garbage += r.capacity()
	*r = record{nameOffset: r.nameOffset, lengthAndSpare: r.lengthAndSpare, next: p.free}
	p.free = refOf(0 /* the free list ignores the page */, slot)
	p.live--
	switch {
	case p.live == 0:
		p.clear()
	case p.garbage > 1024 && 2*p.garbage > len(p.names):
		p.compactNames()
	}
}

// clear removes all records. A small page keeps its memory: in a table with few locks, nearly every release empties a
// page and the next acquire fills it again.
func (p *page) clear() {
	if len(p.index) > 8 || cap(p.records) > 2 || cap(p.names) > 128 {
		*p = page{queues: p.queues} // free the memory, so that idle names cost nothing
		return
	}
	clear(p.index)
	p.records, p.names = p.records[:0], p.names[:0]
	p.free, p.garbage = 0, 0
}

// deleteIndex removes a slot from the index. It shifts later entries back, so that no probe stops early at the gap.
func (p *page) deleteIndex(slot int, hash uint32) {
	i := p.probeStart(hash)
	for p.index[i]&p.entrySlotMask != uint32(slot+1) {
		i = p.nextPos(i)
	}
	for j := p.nextPos(i); p.index[j] != 0; j = p.nextPos(j) {
		if p.distance(p.probeStart(p.index[j]), j) >= p.distance(i, j) {
			p.index[i] = p.index[j]
			i = j
		}
	}
	p.index[i] = 0
}

// compactNames rewrites p.names without the garbage.
func (p *page) compactNames() {
	names := make([]byte, 0, len(p.names)-p.garbage+len(p.names)/8)
	for slot := range p.records {
		r := &p.records[slot]
		if r.session == 0 {
			r.nameOffset, r.lengthAndSpare = 0, 0
			continue
		}
		at := uint32(len(names))
		names = append(names, p.name(r)...)
		r.nameOffset, r.lengthAndSpare = at, uint16(r.length())
	}
	p.names, p.garbage = names, 0
}

// sortedSlots returns the slots in use, sorted by name.
func (p *page) sortedSlots() []int {
	slots := make([]int, 0, p.live)
	for slot := range p.records {
		if p.records[slot].session != 0 {
			slots = append(slots, slot)
		}
	}
	slices.SortFunc(slots, func(a, b int) int {
		return strings.Compare(p.name(&p.records[a]), p.name(&p.records[b]))
	})
	return slots
}
