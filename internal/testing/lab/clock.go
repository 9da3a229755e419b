package lab

import (
	"sync"
	"time"
)

// A Clock is a simulated monotonic clock. It follows the machine's clock with an adjustable offset and rate.
type Clock struct {
	mu          sync.Mutex
	rate        float64
	offset      time.Duration // offset from the machine's clock, as of updatedAt
	updatedAt   time.Time
	lastReading time.Duration // the highest reading returned so far
}

// NewClock returns a clock that matches the machine's clock.
func NewClock() *Clock { return &Clock{rate: 1, updatedAt: time.Now()} }

// Convert converts a reading of the machine's clock to a reading of c.
func (c *Clock) Convert(machine time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateOffset()
	// machine and the offset were sampled at different moments, so their sum could go backward.
	c.lastReading = max(c.lastReading, machine+c.offset)
	return c.lastReading
}

// Advance moves the clock forward by d.
func (c *Clock) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.offset += d
}

// SetRate sets the clock's speed relative to the machine's clock. At 0 the clock stops.
func (c *Clock) SetRate(rate float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateOffset()
	c.rate = rate
}

// updateOffset adds the drift since the last update to the offset. The caller must hold c.mu.
func (c *Clock) updateOffset() {
	now := time.Now()
	c.offset += time.Duration((c.rate - 1) * float64(now.Sub(c.updatedAt)))
	c.updatedAt = now
}
