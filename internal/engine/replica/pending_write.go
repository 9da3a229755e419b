package replica

import (
	"sync/atomic"
	"time"
)

// PendingWrite implements raft.Host. It returns how long a write to the log or to a metadata file has been in progress,
// or 0.
func (r *Replica) PendingWrite() time.Duration {
	return max(r.transport.logStore.PendingWrite(), r.metadataWriteProbe.pending(r.awaitMetadataWrites))
}

// awaitMetadataWrites blocks while a metadata file is being written. It acquires the mutex that each write holds. The
// two getters are called only because they take such a mutex.
func (r *Replica) awaitMetadataWrites() {
	r.registry.store.Removed(r.id) // waits for writes of the peer store
	r.dir.savedDiscoveryState()    // waits for writes of the identity file
	r.dir.bootHistoryMu.Lock()     // waits for writes of the boot history
	defer r.dir.bootHistoryMu.Unlock()
}

// A mutexProbe measures how long a mutex stays held, without blocking its caller.
type mutexProbe struct {
	running atomic.Bool
	since   atomic.Pointer[time.Time] // when the running probe started; nil if there is none
}

// pending returns how long the running probe has been blocked. If none is running, it starts one that calls wait, and
// returns 0.
func (p *mutexProbe) pending(wait func()) time.Duration {
	if since := p.since.Load(); since != nil {
		return time.Since(*since)
	}
	if p.running.CompareAndSwap(false, true) {
		go func() {
			defer p.running.Store(false)
			p.since.Store(new(time.Now()))
			defer p.since.Store(nil)
			wait()
		}()
	}
	return 0
}
