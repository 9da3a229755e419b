package raftlog

import (
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
)

// Size returns the bytes of a replica's entries in (after, last].
func (s *Store) Size(shard, replica, after, last uint64) (bytes int64) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	for _, at := range n.between(max(after+1, n.log.first), last+1) {
		bytes += at.size()
	}
	return bytes
}

// Tail returns the index behind which the entries up to last take at most so many bytes: the
// lowest such index whose successors are all in the log, or last if the log does not have it.
func (s *Store) Tail(shard, replica, last uint64, bytes int64) (after uint64) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	if last > n.log.last {
		return last
	}
	after = last
	for _, at := range slices.Backward(n.between(n.log.first, last+1)) {
		if bytes -= at.size(); bytes < 0 {
			break
		}
		after--
	}
	return after
}

// reclaim begins a segment ahead of time if that gives space back to the file system. A log that
// was compacted and is then idle would keep its files until the present segment is full.
func (s *Store) reclaim() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.failed != nil || s.toRead {
		return s.failed
	}
	moves := s.crowding()
	if unused := s.oldest(s.last().number, nil) - s.segments[0].number; moves == nil && unused <= maxSpares {
		return nil
	}
	// The new segment may be cut short like this one, and a spare file has the full size from the start.
	for _, name := range s.spares {
		if err := s.fs.Remove(s.path(name)); err != nil {
			return s.fail(err)
		}
	}
	s.spares = nil
	if err := s.roll(moves); err != nil && !noFiles(err) {
		return s.fail(err)
	}
	return nil
}
