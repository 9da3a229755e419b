package proc

import (
	"math/rand/v2"
	"sync"
	"time"
)

// A Jitter is a seeded source of random delays. A nil Jitter uses the runtime's random source.
type Jitter struct {
	mu     sync.Mutex
	source *rand.Rand
}

// NewJitter returns a Jitter whose sequence of delays is determined by seed.
func NewJitter(seed uint64) *Jitter { return &Jitter{source: rand.New(rand.NewPCG(seed, 0))} }

// Around returns a random delay in [d/2, 3d/2).
func (j *Jitter) Around(d time.Duration) time.Duration {
	if j == nil {
		return d/2 + rand.N(d)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return d/2 + time.Duration(j.source.Int64N(int64(d)))
}
