package proc

import (
	"math/rand/v2"
	"sync"
	"time"
)

// A Jitter is a seeded source for a node's random pauses. A nil one uses the runtime's source.
type Jitter struct {
	mu     sync.Mutex
	source *rand.Rand
}

// NewJitter returns a source that repeats its pauses for a seed.
func NewJitter(seed uint64) *Jitter { return &Jitter{source: rand.New(rand.NewPCG(seed, 0))} }

// Around returns a pause from half of d to one and a half times d.
func (j *Jitter) Around(d time.Duration) time.Duration {
	if j == nil {
		return d/2 + rand.N(d)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return d/2 + time.Duration(j.source.Int64N(int64(d)))
}
