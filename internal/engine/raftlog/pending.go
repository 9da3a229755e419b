package raftlog

import (
	"sync/atomic"
	"time"
)

// A timedMutex can tell for how long it has been held. It is a channel because it is held during I/O: waiting for a sync.Mutex
// stops the clock of testing/synctest, and so a simulated disk would never finish the write.
type timedMutex struct {
	held  chan struct{}
	epoch time.Time
	since atomic.Int64 // when it was locked, from epoch and plus one; 0 while it is free
}

func newTimedMutex() *timedMutex {
	return &timedMutex{held: make(chan struct{}, 1), epoch: time.Now()}
}

func (m *timedMutex) Lock() {
	m.held <- struct{}{}
	m.since.Store(int64(time.Since(m.epoch)) + 1)
}

func (m *timedMutex) Unlock() {
	m.since.Store(0)
	<-m.held
}

// PendingWrite returns for how long the write that is under way has lasted, or 0. It never blocks.
func (s *Store) PendingWrite() time.Duration {
	now := time.Since(s.writing.epoch) // read first, so that a pause between the two readings does not count
	if since := s.writing.since.Load(); since != 0 {
		return max(now-time.Duration(since-1), 0)
	}
	return 0
}
