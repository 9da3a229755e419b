// Package writelock provides the mutex that the engine holds while it writes a file. A write can hang for minutes, so
// only other writers may wait for this mutex. See docs/design/storage.md.
package writelock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// ErrBusy means that a writer has given up waiting for its turn. The disk has not reported a failure.
var ErrBusy = errors.New("an earlier write to the disk has not completed")

// A Mutex records how long it has been held. It uses a channel, so that a waiter can give up. Also, waiting for a
// sync.Mutex stops the clock of testing/synctest, so a simulated disk would never finish the write.
type Mutex struct {
	sem      chan struct{}
	origin   time.Time
	lockedAt atomic.Int64 // nanoseconds from origin to when the mutex was acquired, plus one; 0 while unlocked
}

// New returns an unlocked Mutex.
func New() *Mutex {
	return &Mutex{sem: make(chan struct{}, 1), origin: time.Now()}
}

// Lock waits for the mutex without a time limit.
func (m *Mutex) Lock() {
	m.sem <- struct{}{}
	m.startTiming()
}

// LockContext waits for the mutex. If ctx ends first, it returns an error that matches ErrBusy and ctx's error.
func (m *Mutex) LockContext(ctx context.Context) error {
	select {
	case m.sem <- struct{}{}:
		m.startTiming()
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrBusy, ctx.Err())
	}
}

func (m *Mutex) startTiming() { m.lockedAt.Store(int64(time.Since(m.origin)) + 1) }

// Unlock releases the mutex.
func (m *Mutex) Unlock() {
	m.lockedAt.Store(0)
	<-m.sem
}

// HeldFor returns how long the current holder has had the mutex, or 0 if it is unlocked. It never blocks.
func (m *Mutex) HeldFor() time.Duration {
	// Read the clock before lockedAt. In the other order, a pause of this goroutine in between would count as write
	// time.
	now := time.Since(m.origin)
	if lockedAt := m.lockedAt.Load(); lockedAt != 0 {
		return max(now-time.Duration(lockedAt-1), 0)
	}
	return 0
}
