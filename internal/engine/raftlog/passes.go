package raftlog

import (
	"sync"
	"sync/atomic"
)

// Passes are questions for entries that the log answers with none. The engine takes such an
// answer for what fits into its message, sends that without entries, and asks again at the
// next occasion. A leader that hears from a follower asks at once for what comes next; a
// pass lets the follower's feeder choose a later moment.
type Passes struct {
	any  atomic.Bool // spares those who read the lock
	mu   sync.Mutex
	from map[follower]uint64
}

type follower struct{ shard, replica uint64 }

// Set has the next question for the entries of shard from index on pass, on behalf of that
// replica. There is one pass for each replica at a time.
func (p *Passes) Set(shard, replica, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.from == nil {
		p.from = make(map[follower]uint64)
	}
	p.from[follower{shard, replica}] = index
	p.any.Store(true)
}

// Take tells whether a question for the entries of shard from index on passes.
func (p *Passes) Take(shard, index uint64) bool {
	if p == nil || !p.any.Load() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for f, from := range p.from {
		if f.shard == shard && from == index {
			delete(p.from, f)
			p.any.Store(len(p.from) > 0)
			return true
		}
	}
	return false
}
