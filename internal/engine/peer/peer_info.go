package peer

import (
	"context"
	"maps"
	"time"
)

// peerInfo holds values from the hello (handshake message) of a peer's latest boot (process start).
type peerInfo struct {
	epoch           uint64 // sequence number of the boot
	level           byte   // highest supported feature level (version of the log format)
	electionTimeout time.Duration
}

// A restartSignal is a context that is canceled when a peer connects after a restart.
type restartSignal struct {
	ctx    context.Context
	cancel context.CancelFunc
}

// peerRestartContext returns a context that is canceled when replica dials in for the first time, or after a restart.
func (t *Transport) peerRestartContext(replica uint64) context.Context {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.restarts[replica]
	if !ok {
		s.ctx, s.cancel = context.WithCancel(context.Background())
		t.restarts[replica] = s
	}
	return s.ctx
}

// recordHandshakeLocked records an accepted hello. If the sender dialed in with a new boot, it also signals the
// restart. dialed is true if this replica dialed. The caller must hold t.mu.
func (t *Transport) recordHandshakeLocked(h *hello, dialed bool) {
	last, known := t.peers[h.Replica]
	if h.Epoch < last.epoch { // handshakes of two boots may overlap
		return
	}
	t.peers[h.Replica] = peerInfo{h.Epoch, h.Level, h.ElectionTimeout}
	if dialed || known && h.Epoch == last.epoch {
		return
	}
	// Any failed dial was to an earlier boot, so clear the failure as a successful dial would.
	t.failures.recordDial(h.Replica, time.Now(), nil /* err */)
	if s, ok := t.restarts[h.Replica]; ok {
		s.cancel()
		delete(t.restarts, h.Replica)
	}
}

// Levels returns the feature level of each replica that has an inbound connection, according to its last hello.
func (t *Transport) Levels() map[uint64]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.levels)
}

// LastLevel returns the feature level in the last hello of replica, whether or not it is still connected. It returns 0
// if the level is unknown.
func (t *Transport) LastLevel(replica uint64) byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peers[replica].level
}

// ElectionTimeouts returns the election timeout in each peer's last hello. Peers that sent none are omitted.
func (t *Transport) ElectionTimeouts() map[uint64]time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[uint64]time.Duration)
	for id, info := range t.peers {
		if info.electionTimeout != 0 {
			all[id] = info.electionTimeout
		}
	}
	return all
}
