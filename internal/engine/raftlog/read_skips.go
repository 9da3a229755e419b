package raftlog

import (
	"sync"
	"sync/atomic"
)

// ReadSkips lists upcoming reads that the log answers with no entries, as a means of flow control. A Raft leader
// reads the next entries as soon as a follower responds. If the read is skipped, the Raft engine assumes that no entry
// fits in a message, sends an empty message, and reads again at the next opportunity. This lets the caller choose when
// a follower receives its next batch.
type ReadSkips struct {
	nonEmpty     atomic.Bool // whether any skip is pending; lets readers avoid the lock
	mu           sync.Mutex
	startIndexes map[follower]uint64 // first index of the read to skip
}

type follower struct{ shard, replica uint64 }

// Set makes the log skip the next read that starts at index in the given shard (Raft group). replica is the follower
// that the read is for. Set replaces any pending skip for that follower.
func (rs *ReadSkips) Set(shard, replica, index uint64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.startIndexes == nil {
		rs.startIndexes = make(map[follower]uint64)
	}
	rs.startIndexes[follower{shard, replica}] = index
	rs.nonEmpty.Store(true)
}

// Take reports whether a read of shard's entries that starts at index must be skipped, and consumes the skip.
func (rs *ReadSkips) Take(shard, index uint64) bool {
	if rs == nil || !rs.nonEmpty.Load() {
		return false
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for f, from := range rs.startIndexes {
		if f.shard == shard && from == index {
			delete(rs.startIndexes, f)
			rs.nonEmpty.Store(len(rs.startIndexes) > 0)
			return true
		}
	}
	return false
}
