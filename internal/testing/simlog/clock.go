package simlog

import (
	"context"
	"sync"
	"time"
	"unsafe"

	"github.com/benbjohnson/clock"
)

// A Clock is the clock of one simulated machine. It runs at a rate of its own, its
// wall clock may be set to anything, its trust clock may have gone on while the
// machine slept, and while its processes are frozen, no timer runs.
type Clock struct {
	clock.Clock // the true one

	mu     sync.Mutex
	start  time.Time     // true
	rate   int           // in thousandths of the true rate
	wall   time.Duration // by which the wall clock is off
	slept  time.Duration // true time for which the machine was suspended
	asleep time.Time     // true, since when it is; zero if it is not
	thawed chan struct{} // closed unless frozen
}

// NewClock returns a clock whose rate is in thousandths of the true one.
func NewClock(rate int) *Clock {
	c := &Clock{Clock: clock.New(), start: time.Now(), rate: rate, thawed: make(chan struct{})}
	close(c.thawed)
	return c
}

// shows is what the machine has counted since the start. c.mu is held.
func (c *Clock) shows() time.Duration {
	awake := time.Since(c.start) - c.slept
	if !c.asleep.IsZero() {
		awake -= time.Since(c.asleep)
	}
	return awake * time.Duration(c.rate) / 1000
}

// Truly is how long the machine takes to count d.
func (c *Clock) Truly(d time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return (d*1000 + time.Duration(c.rate) - 1) / time.Duration(c.rate)
}

func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return reading(time.Now().Add(c.wall), c.shows()) // a time service keeps the wall clock from drifting
}

func (c *Clock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }
func (c *Clock) Until(t time.Time) time.Duration { return t.Sub(c.Now()) }

// Trust is the clock by which holders judge their leases.
func (c *Clock) Trust() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Hour + time.Since(c.start)*time.Duration(c.rate)/1000
}

func (c *Clock) AfterFunc(d time.Duration, f func()) *clock.Timer {
	return c.Clock.AfterFunc(c.Truly(d), func() {
		c.Awake()
		f()
	})
}

// Timer's Reset counts true time: such a timer is early, or late.
func (c *Clock) Timer(d time.Duration) *clock.Timer {
	fired := make(chan time.Time, 1)
	t := c.AfterFunc(d, func() {
		select {
		case fired <- c.Now():
		default:
		}
	})
	t.C = fired
	return t
}

func (c *Clock) WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return c.Clock.WithTimeout(parent, c.Truly(d))
}

func (c *Clock) set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// SetWall puts the wall clock off by d.
func (c *Clock) SetWall(d time.Duration) { c.set(func() { c.wall = d }) }

// Suspend is Freeze for the whole machine: until Thaw, only the trust clock and the wall clock go on.
func (c *Clock) Suspend() {
	c.Freeze()
	c.set(func() { c.asleep = time.Now() })
}

// Freeze holds all timers back until Thaw.
func (c *Clock) Freeze() {
	c.set(func() {
		if isClosed(c.thawed) {
			c.thawed = make(chan struct{})
		}
	})
}

func (c *Clock) Thaw() {
	c.set(func() {
		if !c.asleep.IsZero() {
			c.slept, c.asleep = c.slept+time.Since(c.asleep), time.Time{}
		}
		if !isClosed(c.thawed) {
			close(c.thawed)
		}
	})
}

// Awake waits while the machine's processes are frozen.
func (c *Clock) Awake() {
	c.mu.Lock()
	thawed := c.thawed
	c.mu.Unlock()
	<-thawed
}

// reading makes what time.Now returns on a machine whose wall clock and monotonic
// clock differ as much as one likes, for which package time has no function. A
// library that compared readings where it should count, or that lost the monotonic
// one on the way, would be seen by it.
func reading(wall time.Time, monotonic time.Duration) time.Time {
	const from1885 = (1969-1884)*365*86400 + ((1969/4-1969/100+1969/400)-(1884/4-1884/100+1884/400))*86400
	r := struct {
		wall uint64
		ext  int64
		loc  *time.Location
	}{1<<63 | uint64(wall.Unix()+from1885)<<30 | uint64(wall.Nanosecond()), int64(monotonic) + 1, time.UTC}
	return *(*time.Time)(unsafe.Pointer(&r))
}
