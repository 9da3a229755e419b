package discovery

import (
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

type countingClock struct {
	clock.Clock
	timers int
}

func (c *countingClock) Timer(d time.Duration) *clock.Timer {
	c.timers++
	return c.Clock.Timer(d)
}

func TestSleepAtLeast(t *testing.T) {
	runInBubble(t, "it pauses only after an early signal", func(t *testing.T, f *fixture) {
		counter := &countingClock{Clock: clock.New()}
		in := f.open(1, func(c *Config) { c.Process.Clock = counter })
		start, wake := time.Now(), make(chan struct{})
		require.True(t, in.sleepAtLeast(time.Second, time.Minute, wake))
		require.Equal(t, time.Minute, time.Since(start))
		require.Equal(t, 1, counter.timers)
		close(wake)
		require.True(t, in.sleepAtLeast(time.Second, time.Minute, wake))
		require.Equal(t, time.Minute+time.Second, time.Since(start))
	})
}
