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
	bootstrap  []byte       // encoded raftpb.Bootstrap
	state      raftpb.State // latest term, vote and commit index
	savedState raftpb.State // state as last written; only its commit index may be behind
	snapshot   snapshot
	applied    atomic.Uint64 // last applied index that the Raft engine reported; not persisted

	// configChangesEnd is an index after which the log has no membership change. It may be higher than the last one's.
	configChangesEnd uint64
	// isKnownToStay is set if the last membership change keeps this replica. It is unset if an earlier process saved that change.
	isKnownToStay bool

	// logRange is the index range of the stored entries, or zero if the replica never had any. Entry i is at
	// locations[i-logRange.first].
	logRange  indexRange
	locations []location
}

// A nodeTable holds the nodes of all Raft groups.
type nodeTable map[raftio.NodeInfo]*node

// A liveEntryCounter counts the live entries of each segment: those that are still in a Raft log, and so keep the
// segment from being deleted. delta is 1 for an added entry and -1 for a removed one.
type liveEntryCounter interface{ addLiveEntries(at location, delta int) }

// apply applies the changes of one record of the write-ahead log, whose payload starts at payloadOffset in the given
// segment. A record is either an update or a checkpoint, which replaces the state of all replicas. Each change concerns
// one replica, and its bit set c.fields says which fields it carries. fieldDiscard deletes the replica's previous
// state.
func (t nodeTable) apply(kind byte, changes []change, segment uint32, payloadOffset uint32, counter liveEntryCounter) {
	for i := range changes {
		c := &changes[i]
		n := t[c.id]
		if n != nil && c.fields&fieldDiscard != 0 {
			n.resize(indexRange{}, counter)
			n = nil
			delete(t, c.id)
		}
		if n == nil && (kind == kindCheckpoint || c.fields&^fieldDiscard != 0) {
			n = &node{}
			t[c.id] = n
		}
		if n != nil {
			n.apply(kind, c, segment, payloadOffset, counter)
		}
	}
	if kind == kindCheckpoint && len(t) > len(changes) {
		t.retainOnly(changes, counter)
	}
}

// retainOnly removes all replicas that changes does not mention.
func (t nodeTable) retainOnly(changes []change, counter liveEntryCounter) {
	named := make(map[raftio.NodeInfo]bool, len(changes))
	for i := range changes {
		named[changes[i].id] = true
	}
	for id, n := range t {
		if !named[id] {
			n.resize(indexRange{}, counter)
			delete(t, id)
		}
	}
}

func (n *node) apply(kind byte, c *change, segment uint32, payloadOffset uint32, counter liveEntryCounter) {
	if kind == kindCheckpoint {
		n.bootstrap, n.state, n.savedState, n.snapshot = nil, raftpb.State{}, raftpb.State{}, snapshot{}
	}
	if c.fields&fieldBootstrap != 0 {
		n.bootstrap = c.bootstrap
	}
	if c.fields&fieldState != 0 {
		n.state, n.savedState = c.state, c.state
	}
	if c.fields&fieldSnapshot != 0 {
		n.snapshot = c.snapshot
	}
	if c.fields&fieldLogRange != 0 || kind == kindCheckpoint {
		n.resize(c.logRange, counter)
	}
	for i := range c.entryRuns {
		r := &c.entryRuns[i]
		if kind == kindUpdate {
			n.extend(r.first, len(r.spans), counter)
		}
		for j, s := range r.spans { // one span per entry: its bytes within the record
			n.setLocation(r.first+uint64(j), location{segment, payloadOffset + s.offset, s.length, s.sum}, counter)
		}
	}
}

// extend makes room for count entries starting at index first. It drops any existing entries from that index on, and
// all of them if the new ones would leave a gap.
func (n *node) extend(first uint64, count int, counter liveEntryCounter) {
	keep := indexRange{n.logRange.first, first - 1}
	if n.logRange == (indexRange{}) || first <= n.logRange.first || first > n.logRange.last+1 {
		keep.first = first
	}
	n.resize(keep, counter)
	n.logRange.last += uint64(count)
	n.locations = append(n.locations, make([]location, count)...)
}

// resize sets the index range of the log. Entries outside newRange are dropped, and new indexes get a zero location.
func (n *node) resize(newRange indexRange, counter liveEntryCounter) {
	if newRange == n.logRange {
		return
	}
	for i, loc := range n.locations {
		if k := n.logRange.first + uint64(i); k < newRange.first || k > newRange.last {
			counter.addLiveEntries(loc, -1)
		}
	}
	if newRange.first == n.logRange.first && newRange.last < n.logRange.last {
		n.locations = n.locations[:newRange.length()] // keep the capacity, since the truncated tail is about to be rewritten
		n.logRange = newRange
		return
	}
	locs := make([]location, newRange.length())
	for k := max(newRange.first, n.logRange.first); k <= min(newRange.last, n.logRange.last) && len(n.locations) > 0; k++ {
		locs[k-newRange.first] = n.locations[k-n.logRange.first]
	}
	n.logRange, n.locations = newRange, locs
}

func (r indexRange) length() int {
	if r == (indexRange{}) {
		return 0
	}
	return int(r.last + 1 - r.first)
}

func (n *node) setLocation(k uint64, loc location, counter liveEntryCounter) {
	if k < n.logRange.first || k > n.logRange.last {
		return
	}
	old := &n.locations[k-n.logRange.first]
	counter.addLiveEntries(*old, -1)
	counter.addLiveEntries(loc, 1)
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
