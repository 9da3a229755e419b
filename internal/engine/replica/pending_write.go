package replica

import (
	"sync/atomic"
	"time"
)

// PendingWrite implements raft.Host.
func (r *Replica) PendingWrite() time.Duration {
	return max(r.transport.log.PendingWrite(), r.metadataProbe.pending(r.awaitMetadataWrites))
}

// awaitMetadataWrites waits for the writes of peers.json, the marker and the list of starts, each of which holds a lock.
func (r *Replica) awaitMetadataWrites() {
	r.registry.store.Removed(r.id)
	r.dir.matchingDiscovery()
	r.dir.exposeMu.Lock()
	defer r.dir.exposeMu.Unlock()
}

// A lockProbe measures how long a lock stays held, without blocking its caller.
type lockProbe struct {
	running atomic.Bool
	since   atomic.Pointer[time.Time] // nil unless a probe waits
}

// pending returns for how long the current probe has waited. If there is none, it starts one that calls wait.
func (p *lockProbe) pending(wait func()) time.Duration {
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
