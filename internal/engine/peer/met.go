package peer

import (
	"context"
	"maps"
	"time"
)

// met is what a replica said in its latest incarnation.
type met struct {
	epoch    uint64
	level    byte
	election time.Duration
}

// A restartSignal is a context that is canceled when a replica greets after a restart.
type restartSignal struct {
	ctx    context.Context
	cancel context.CancelFunc
}

// untilRestart returns a context that ends when replica is met for the first time, or after a restart.
func (t *Transport) untilRestart(replica uint64) context.Context {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.restarts[replica]
	if !ok {
		s.ctx, s.cancel = context.WithCancel(context.Background())
		t.restarts[replica] = s
	}
	return s.ctx
}

// meetLocked records a greeting that was admitted. dialled says that this replica has dialled. t.mu is held.
func (t *Transport) meetLocked(h *hello, dialled bool) {
	last, known := t.met[h.Replica]
	if h.Epoch < last.epoch { // two starts of it may greet at a time
		return
	}
	t.met[h.Replica] = met{h.Epoch, h.Level, h.Election}
	if dialled || known && h.Epoch == last.epoch {
		return
	}
	t.trouble.dialled(h.Replica, time.Now(), nil) // what failed was the dial of an earlier start
	if s, ok := t.restarts[h.Replica]; ok {
		s.cancel()
		delete(t.restarts, h.Replica)
	}
}

// Levels returns which feature level each replica that is connected to this one
// speaks, as its last greeting said.
func (t *Transport) Levels() map[uint64]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.levels)
}

// Speaks returns which feature level replica said that it speaks when it was last met, be
// it connected or not; 0 if it never was, or does not say.
func (t *Transport) Speaks(replica uint64) byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.met[replica].level
}

// Elections returns after how long without a leader each replica elects another, as it
// said when it was last met. Who never said so is left out.
func (t *Transport) Elections() map[uint64]time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[uint64]time.Duration)
	for id, m := range t.met {
		if m.election != 0 {
			all[id] = m.election
		}
	}
	return all
}
