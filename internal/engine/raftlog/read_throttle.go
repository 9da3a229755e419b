package raftlog

import (
	"sync"
	"sync/atomic"
)

// A ReadThrottle lists upcoming reads that the log skips, that is, answers with no entries, as a means of flow control.
// A Raft leader reads the next entries as soon as a follower responds. If the read is skipped, the Raft engine assumes
// that no entry fits in a message, sends an empty message, and reads again at the next opportunity. This lets the
// caller choose when a follower receives its next batch.
type ReadThrottle struct {
	nonEmpty     atomic.Bool // whether any skip is pending; lets readers avoid the lock
	mu           sync.Mutex
	startIndexes map[follower]uint64 // first index of the read to skip
}

type follower struct{ shard, replica uint64 }

// SkipNext makes the log skip the next read that starts at index in the given shard (Raft group). replica is the
// follower that the read is for. SkipNext replaces any pending skip for that follower.
func (t *ReadThrottle) SkipNext(shard, replica, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.startIndexes == nil {
		t.startIndexes = make(map[follower]uint64)
	}
	t.startIndexes[follower{shard, replica}] = index
	t.nonEmpty.Store(true)
}

// ConsumeSkip reports whether a read of shard's entries that starts at index must be skipped, and consumes the skip.
func (t *ReadThrottle) ConsumeSkip(shard, index uint64) bool {
	if t == nil || !t.nonEmpty.Load() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for f, from := range t.startIndexes {
		if f.shard == shard && from == index {
			delete(t.startIndexes, f)
			t.nonEmpty.Store(len(t.startIndexes) > 0)
			return true
		}
	}
	return false
}
