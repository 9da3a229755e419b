package raftlog

import (
	"slices"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// A location is the position and checksum of an entry in a segment file. During replay, segment is 0 for an entry whose
// record has not been seen yet.
type location struct{ segment, offset, length, sum uint32 }

// size returns the space that the entry occupies in its segment.
func (l location) size() int64 { return int64(l.length) + entryHeaderLen }

// A node is the in-memory state of the local replica of one Raft group. Node is dragonboat's term for such a replica.
type node struct {
	bootstrap []byte       // encoded raftpb.Bootstrap
	state     raftpb.State // latest term, vote and commit index
	saved     raftpb.State // state as last written; only its commit index may be behind
	snapshot  snapshot
	applied   atomic.Uint64 // last applied index that the Raft engine reported; not persisted

	// logRange is the index range of the stored entries, or zero if the replica never had any. Entry i is at
	// locations[i-logRange.first].
	logRange  indexRange
	locations []location
}

// A nodeTable holds the nodes of all Raft groups.
type nodeTable map[raftio.NodeInfo]*node

// A liveEntryCounter accounts for the live entries in each segment. delta is 1 for an added entry and -1 for a removed
// one.
type liveEntryCounter interface{ addLiveEntries(at location, delta int) }

// apply applies the changes of one record of the write-ahead log, whose payload starts at offset base of the given
// segment. A record is either an update or a checkpoint, which replaces the state of all replicas. Each change concerns
// one replica, and its bit set c.fields says which fields it carries. fieldDiscard deletes the replica's previous
// state.
func (x nodeTable) apply(kind byte, changes []change, segment uint32, base uint32, u liveEntryCounter) {
	for i := range changes {
		c := &changes[i]
		n := x[c.id]
		if n != nil && c.fields&fieldDiscard != 0 {
			n.resize(indexRange{}, u)
			n = nil
			delete(x, c.id)
		}
		if n == nil && (kind == kindCheckpoint || c.fields&^fieldDiscard != 0) {
			n = &node{}
			x[c.id] = n
		}
		if n != nil {
			n.apply(kind, c, segment, base, u)
		}
	}
	if kind == kindCheckpoint && len(x) > len(changes) {
		x.retainOnly(changes, u)
	}
}

// retainOnly removes all replicas that changes does not mention.
func (x nodeTable) retainOnly(changes []change, u liveEntryCounter) {
	named := make(map[raftio.NodeInfo]bool, len(changes))
	for i := range changes {
		named[changes[i].id] = true
	}
	for id, n := range x {
		if !named[id] {
			n.resize(indexRange{}, u)
			delete(x, id)
		}
	}
}

func (n *node) apply(kind byte, c *change, segment uint32, base uint32, u liveEntryCounter) {
	if kind == kindCheckpoint {
		n.bootstrap, n.state, n.saved, n.snapshot = nil, raftpb.State{}, raftpb.State{}, snapshot{}
	}
	if c.fields&fieldBootstrap != 0 {
		n.bootstrap = c.bootstrap
	}
	if c.fields&fieldState != 0 {
		n.state, n.saved = c.state, c.state
	}
	if c.fields&fieldSnapshot != 0 {
		n.snapshot = c.snapshot
	}
	if c.fields&fieldLogRange != 0 || kind == kindCheckpoint {
		n.resize(c.logRange, u)
	}
	for i := range c.entryRuns {
		r := &c.entryRuns[i]
		if kind == kindUpdate {
			n.extend(r.first, len(r.spans), u)
		}
		for j, s := range r.spans { // one span per entry: its bytes within the record
			n.setLocation(r.first+uint64(j), location{segment, base + s.offset, s.length, s.sum}, u)
		}
	}
}

// extend makes room for count entries starting at index first. It drops any existing entries from that index on, and
// all of them if the new ones would leave a gap.
func (n *node) extend(first uint64, count int, u liveEntryCounter) {
	keep := indexRange{n.logRange.first, first - 1}
	if n.logRange == (indexRange{}) || first <= n.logRange.first || first > n.logRange.last+1 {
		keep.first = first
	}
	n.resize(keep, u)
	n.logRange.last += uint64(count)
	n.locations = append(n.locations, make([]location, count)...)
}

// resize sets the range of the log to e. Entries outside e are dropped, and new indexes get a zero location.
func (n *node) resize(e indexRange, u liveEntryCounter) {
	if e == n.logRange {
		return
	}
	for i, loc := range n.locations {
		if k := n.logRange.first + uint64(i); k < e.first || k > e.last {
			u.addLiveEntries(loc, -1)
		}
	}
	if e.first == n.logRange.first && e.last < n.logRange.last {
		n.locations = n.locations[:e.length()] // keep the capacity, since the truncated tail is about to be rewritten
		n.logRange = e
		return
	}
	locs := make([]location, e.length())
	for k := max(e.first, n.logRange.first); k <= min(e.last, n.logRange.last) && len(n.locations) > 0; k++ {
		locs[k-e.first] = n.locations[k-n.logRange.first]
	}
	n.logRange, n.locations = e, locs
}

func (e indexRange) length() int {
	if e == (indexRange{}) {
		return 0
	}
	return int(e.last + 1 - e.first)
}

func (n *node) setLocation(k uint64, loc location, u liveEntryCounter) {
	if k < n.logRange.first || k > n.logRange.last {
		return
	}
	old := &n.locations[k-n.logRange.first]
	u.addLiveEntries(*old, -1)
	u.addLiveEntries(loc, 1)
	*old = loc
}

// locationsIn returns the locations of the stored entries in [low, high), or nil if entry low is not stored.
func (n *node) locationsIn(low, high uint64) []location {
	if len(n.locations) == 0 || low < n.logRange.first || low > n.logRange.last {
		return nil
	}
	high = min(high, n.logRange.last+1)
	if high <= low {
		return nil
	}
	return n.locations[low-n.logRange.first : high-n.logRange.first]
}

// firstMissing returns the index of the first entry for which replay found no record, if there is one.
func (n *node) firstMissing() (uint64, bool) {
	i := slices.IndexFunc(n.locations, func(loc location) bool { return loc.segment == 0 })
	return n.logRange.first + uint64(i), i >= 0
}
