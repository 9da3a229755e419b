package raftlog

import (
	"sync"
	"sync/atomic"
	"time"
)

// A timedMutex can tell for how long it has been held.
type timedMutex struct {
	mu    sync.Mutex
	epoch time.Time    // set before the first Lock
	since atomic.Int64 // when it was locked, from epoch and plus one; 0 while it is free
}

func (m *timedMutex) Lock() {
	m.mu.Lock()
	m.since.Store(int64(time.Since(m.epoch)) + 1)
}

func (m *timedMutex) Unlock() {
	m.since.Store(0)
	m.mu.Unlock()
}

// PendingWrite returns for how long the write that is under way has lasted, or 0. It never blocks.
func (s *Store) PendingWrite() time.Duration {
	now := time.Since(s.writing.epoch) // read first, so that a pause between the two readings does not count
	if since := s.writing.since.Load(); since != 0 {
		return max(now-time.Duration(since-1), 0)
	}
	return 0
}
