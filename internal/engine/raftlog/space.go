package raftlog

import (
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
)

// Size returns the stored size in bytes of a replica's entries in (after, last].
func (s *Store) Size(shard, replica, after, last uint64) (bytes int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	for _, loc := range n.locationsIn(max(after+1, n.logRange.first), last+1) {
		bytes += loc.size()
	}
	return bytes
}

// IndexBeforeTail finds the longest run of stored entries that ends at index last and takes at most maxBytes. It
// returns the index just before that run, so the run is (after, last]. If entry last is not in the log, the run is
// empty.
func (s *Store) IndexBeforeTail(shard, replica, last uint64, maxBytes int64) (after uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	if last > n.logRange.last {
		return last
	}
	after = last
	for _, loc := range slices.Backward(n.locationsIn(n.logRange.first, last+1)) {
		if maxBytes -= loc.size(); maxBytes < 0 {
			break
		}
		after--
	}
	return after
}

// reclaim starts a new segment (log file) early if that returns space to the file system. Otherwise a log that goes
// idle after Raft has compacted it would keep its files until the active segment fills up.
func (s *Store) reclaim() error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if s.failed != nil || s.readOnly {
		return s.failed
	}
	relocate := s.selectForRelocation() // entries to copy to the new segment, so that their old segments can be deleted
	var noRelocation entryFilter
	oldestNeeded := s.oldestNeededSegment(s.activeSegment().number /* ifNone */, noRelocation)
	if unusedSegments := oldestNeeded - s.segments[0].number; relocate == nil && unusedSegments <= maxSpares {
		return nil
	}
	// Delete the spares (retired files kept for reuse) instead of reusing one: each has the size of a full segment, and
	// the new segment may never fill up either.
	for _, name := range s.spares {
		if err := s.fs.Remove(s.path(name)); err != nil {
			return s.fail(err)
		}
	}
	s.spares = nil
	if err := s.roll(relocate); err != nil && !isOutOfDescriptors(err) {
		return s.fail(err)
	}
	return nil
}
