package proc

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

// A throttledClock fires timers only during the first part of each period, as a CPU quota does.
type throttledClock struct {
	clock.Clock
	epoch         time.Time
	period, quota time.Duration
	timers        int
}

func (c *throttledClock) Timer(d time.Duration) *clock.Timer {
	c.timers++
	if phase := (time.Since(c.epoch) + d) % c.period; phase >= c.quota {
		d += c.period - phase
	}
	return c.Clock.Timer(d)
}

func throttledEnv(period, quota time.Duration) (*Env, *throttledClock) {
	c := &throttledClock{Clock: clock.New(), epoch: time.Now(), period: period, quota: quota}
	return New(Config{ElectionTimeout: time.Second, Clock: c, Log: slog.New(slog.DiscardHandler)}), c
}

func TestThrottledProcessIsStarved(t *testing.T) {
	const ms = time.Millisecond
	for _, period := range []time.Duration{50 * ms, 100 * ms, 125 * ms, 200 * ms, 250 * ms} {
		for _, interval := range []time.Duration{200 * ms, 500 * ms, time.Second} {
			t.Run(fmt.Sprintf("period %v, pause %v", period, interval), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					e, _ := throttledEnv(period, period/4)
					for e.Uptime() < 10*time.Second {
						e.SleepAndSample(interval)
					}
					for range 100 {
						e.SleepAndSample(interval)
						require.NotZero(t, e.Scheduling.SustainedDelay(), "after %v", e.Uptime())
					}
				})
			})
		}
	}
}

// Stops of 20 ms in every 100 add only 2 ms to the mean wait.
func TestMildThrottlingIsNotStarvation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, _ := throttledEnv(100*time.Millisecond, 80*time.Millisecond)
		for range 200 {
			e.SleepAndSample(500 * time.Millisecond)
			require.Zero(t, e.Scheduling.SustainedDelay())
		}
	})
}

func TestSamplingIsCheapAgainAfterThrottling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 500 * time.Millisecond
		e, c := throttledEnv(100*time.Millisecond, 25*time.Millisecond)
		sample := func(n int) {
			for range n {
				e.SleepAndSample(interval)
			}
		}
		sample(20)
		c.quota = c.period
		sample(6)
		require.Zero(t, e.Scheduling.SustainedDelay())

		c.timers = 0
		start := time.Now()
		sample(100)
		require.Equal(t, 100, c.timers)
		require.InEpsilon(t, 100*interval, time.Since(start), 0.01)
	})
}
