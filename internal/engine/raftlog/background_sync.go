package raftlog

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// syncDelay is the time from a write to the background sync. A longer delay would only find a failing disk later. A
// shorter one would keep the disk busy, and a write can wait for a file system that is committing its journal.
const syncDelay = time.Second

// stallLimit is how long one fsync may take before writes wait for it, as in a synced log. Snapshots are still synced, so a
// leader with a hanging disk could never trim its log. It must stop its heartbeats, so that another is elected.
const stallLimit = 5 * time.Second

// A backgroundSync syncs the segments of a buffered log, so that a failed writeback is noticed. It does not wake while
// the log is idle.
type backgroundSync struct {
	store     *Store
	requested chan struct{} // signaled after each write
	cancel    context.CancelFunc
	done      chan struct{} // closed when the goroutine has ended

	oldestUnsynced uint32 // earlier segments have not been written since their last sync; only the goroutine uses it
}

// startBackgroundSync starts syncing an open Store. onError may be nil.
func startBackgroundSync(s *Store, onError func(error)) *backgroundSync {
	ctx, cancel := context.WithCancel(context.Background())
	b := &backgroundSync{store: s, requested: make(chan struct{}, 1), cancel: cancel, done: make(chan struct{})}
	b.request() // Open has written a segment
	go func() {
		defer close(b.done)
		if err := b.run(ctx); err != nil {
			s.writeMu.Lock()
			err = s.fail(fmt.Errorf("%w: %w", ErrWriteback, err))
			s.writeMu.Unlock()
			orIgnore(onError)(err)
		}
	}()
	return b
}

// request schedules a sync. It never blocks.
func (b *backgroundSync) request() {
	select {
	case b.requested <- struct{}{}:
	default:
	}
}

// stop waits for a sync in progress, and starts no other. It is idempotent, and b may be nil.
func (b *backgroundSync) stop() {
	if b != nil {
		b.cancel()
		<-b.done
	}
}

// run syncs after each request, until ctx ends or a sync fails.
func (b *backgroundSync) run(ctx context.Context) error {
	for {
		select {
		case <-b.requested:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-time.After(syncDelay):
		case <-ctx.Done():
			return nil
		}
		select {
		case <-b.requested: // this sync covers it
		default:
		}
		if err := b.syncSegments(ctx); err != nil {
			return err
		}
	}
}

// syncSegments syncs everything that was written before the call, unless ctx ends first.
func (b *backgroundSync) syncSegments(ctx context.Context) error {
	s := b.store
	started := time.Now()
	s.mu.RLock()
	first := max(b.oldestUnsynced, s.segments[0].number)
	last := s.activeSegment().number
	s.mu.RUnlock()
	for number := first; number <= last; number++ {
		if ctx.Err() != nil {
			return nil
		}
		seg := s.retainSegment(number)
		if seg == nil { // it was retired meanwhile
			continue
		}
		ended := b.blockWritesIfStalled()
		err := errors.Join(seg.sync(), seg.release())
		ended()
		if err != nil {
			return err
		}
	}
	b.oldestUnsynced = last
	s.onSync(time.Since(started))
	return nil
}

// blockWritesIfStalled makes writes wait once a sync has taken stallLimit, until the caller reports its end.
func (b *backgroundSync) blockWritesIfStalled() (ended func()) {
	synced := make(chan struct{})
	timer := time.AfterFunc(stallLimit, func() {
		b.store.writeMu.Lock()
		defer b.store.writeMu.Unlock()
		<-synced
	})
	return func() {
		timer.Stop()
		close(synced)
	}
}

// retainSegment returns the segment with the given number, or nil. Its file stays open until the caller releases it.
func (s *Store) retainSegment(number uint32) *segment {
	s.mu.RLock()
	defer s.mu.RUnlock()
	seg := s.segment(number)
	if seg != nil {
		seg.extraUsers.Add(1)
	}
	return seg
}
