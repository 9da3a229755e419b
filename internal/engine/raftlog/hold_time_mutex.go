package raftlog

import (
	"sync/atomic"
	"time"
)

// A holdTimeMutex is a mutex that records how long it has been held. It uses a channel because it is held during I/O:
// waiting for a sync.Mutex stops the clock of testing/synctest, so a simulated disk would never finish the write.
type holdTimeMutex struct {
	sem      chan struct{}
	origin   time.Time
	lockedAt atomic.Int64 // nanoseconds from origin to when the mutex was acquired, plus one; 0 while unlocked
}

func newHoldTimeMutex() *holdTimeMutex {
	return &holdTimeMutex{sem: make(chan struct{}, 1), origin: time.Now()}
}

func (m *holdTimeMutex) Lock() {
	m.sem <- struct{}{}
	m.lockedAt.Store(int64(time.Since(m.origin)) + 1)
}

func (m *holdTimeMutex) Unlock() {
	m.lockedAt.Store(0)
	<-m.sem
}

// PendingWrite returns how long the current write has been in progress, or 0 if there is none. It never blocks.
func (s *Store) PendingWrite() time.Duration {
	// Read the clock before lockedAt. In the other order, a pause of this goroutine in between would count as write
	// time.
	now := time.Since(s.writeMu.origin)
	if lockedAt := s.writeMu.lockedAt.Load(); lockedAt != 0 {
		return max(now-time.Duration(lockedAt-1), 0)
	}
	return 0
}
