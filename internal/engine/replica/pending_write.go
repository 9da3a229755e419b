package replica

import (
	"sync/atomic"
	"time"
)

// awaitMetadataWrites blocks while a metadata file is being written.
func (r *Replica) awaitMetadataWrites() {
	r.registry.store.Removed(r.id) // takes the store's mutex, held while the peer store is written
	r.dir.AwaitWrites()
}

// A lockWaitTimer measures how long a mutex stays held, by waiting for it in a goroutine.
type lockWaitTimer struct {
	running atomic.Bool
	since   atomic.Pointer[time.Time] // when the running goroutine started; nil if there is none
}

// pending returns how long the running goroutine has been blocked. If none is running, it starts one that calls wait,
// and returns 0.
func (t *lockWaitTimer) pending(wait func()) time.Duration {
	if since := t.since.Load(); since != nil {
		return time.Since(*since)
	}
	if t.running.CompareAndSwap(false, true) {
		go func() {
			defer t.running.Store(false)
			t.since.Store(new(time.Now()))
			defer t.since.Store(nil)
			wait()
		}()
	}
	return 0
}
