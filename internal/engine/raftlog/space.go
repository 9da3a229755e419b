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
	for _, loc := range n.locationsIn(max(after+1, n.log.first), last+1) {
		bytes += loc.size()
	}
	return bytes
}

// Tail returns the lowest index after such that the entries in (after, last] are all in the log and take at most the
// given number of bytes. It returns last if the log does not contain that entry.
func (s *Store) Tail(shard, replica, last uint64, bytes int64) (after uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	if last > n.log.last {
		return last
	}
	after = last
	for _, loc := range slices.Backward(n.locationsIn(n.log.first, last+1)) {
		if bytes -= loc.size(); bytes < 0 {
			break
		}
		after--
	}
	return after
}

// reclaim starts a new segment early if that returns space to the file system. Otherwise a log that goes idle after
// compaction would keep its files until the active segment fills up.
func (s *Store) reclaim() error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if s.failed != nil || s.readOnly {
		return s.failed
	}
	relocate := s.selectForCompaction()
	if unused := s.oldestNeeded(s.activeSegment().number, nil) - s.segments[0].number; relocate == nil && unused <= maxSpares {
		return nil
	}
	// Delete the spare files instead of reusing one: they have the full size, and the new segment may also end early.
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
