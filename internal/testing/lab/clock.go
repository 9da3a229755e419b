package lab

import (
	"sync"
	"time"
)

// A Clock is a simulated monotonic clock with an adjustable offset and rate. It follows package time, and so the simulated
// time of a synctest bubble.
type Clock struct {
	mu        sync.Mutex
	rate      float64
	reading   time.Duration // as of updatedAt
	updatedAt time.Time
}

// NewClock returns the clock of a machine that booted an hour ago.
func NewClock() *Clock { return &Clock{rate: 1, reading: time.Hour, updatedAt: time.Now()} }

// Now returns the time since the boot.
func (c *Clock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readingAt(time.Now())
}

// Advance moves the clock forward by d.
func (c *Clock) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reading += d
}

// SetRate sets the clock's speed relative to package time. At 0 the clock stops.
func (c *Clock) SetRate(rate float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.reading, c.updatedAt, c.rate = c.readingAt(now), now, rate
}

func (c *Clock) readingAt(now time.Time) time.Duration {
	return c.reading + time.Duration(c.rate*float64(now.Sub(c.updatedAt)))
}
