package proc

import (
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

func meteredEnv(injected func() time.Duration) *Env {
	return New(Config{ElectionTimeout: time.Second, Clock: clock.New(), Log: slog.New(slog.DiscardHandler), Scheduling: NewSchedulingMeter(injected)})
}

// A timer alone would be late by one time slice, however many goroutines are busy.
func TestMeterSeesTheRunQueue(t *testing.T) {
	const busy = 12
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var over atomic.Bool
	var all sync.WaitGroup
	defer all.Wait()
	defer over.Store(true)
	for range busy {
		all.Go(func() {
			for !over.Load() {
			}
		})
	}
	e := meteredEnv(nil)
	for range 3 {
		require.True(t, e.SleepAndSample(time.Millisecond))
	}
	require.GreaterOrEqual(t, e.Scheduling.Delays().Max(), busy/2*StarvationThreshold)
}

func TestStarvationHasHysteresis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay time.Duration
		e := meteredEnv(func() time.Duration { return delay })
		starvedAfter := func(samples int, d time.Duration) time.Duration {
			for delay = d; samples > 0; samples-- {
				e.SleepAndSample(200 * time.Millisecond)
			}
			return e.Scheduling.SustainedDelay()
		}
		require.Zero(t, starvedAfter(1, time.Minute), "one pause")
		require.Zero(t, starvedAfter(20, 9*time.Millisecond))
		require.Zero(t, e.Scheduling.Slack(4))
		require.Zero(t, starvedAfter(4, 20*time.Millisecond), "a burst")
		require.Equal(t, 80*time.Millisecond, e.Scheduling.Slack(4), "timeouts wait for no verdict")
		require.Equal(t, 20*time.Millisecond, starvedAfter(2, 20*time.Millisecond))
		require.Equal(t, 6*time.Millisecond, starvedAfter(20, 6*time.Millisecond), "it ends at half the threshold")
		require.Zero(t, starvedAfter(8, time.Millisecond))
		require.Equal(t, 650*time.Millisecond, starvedAfter(2, 650*time.Millisecond), "a long delay needs two samples")
	})
}

// A stopped process has lost its sessions before its sampler has run again.
func TestWorstIncludesAnOverdueSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(Config{Clock: stoppedTimers{clock.New()}})
		e.Goroutines.Go(func() { e.SleepAndSample(time.Second) })
		time.Sleep(4 * time.Second)
		require.Equal(t, 3*time.Second, e.Scheduling.MaxDelay())
		e.cancel()
		e.Goroutines.Wait()
	})
}

type stoppedTimers struct{ clock.Clock }

func (c stoppedTimers) Timer(time.Duration) *clock.Timer { return c.Clock.Timer(time.Hour) }

// A process that is stopped during a yield, or twice in a row, measures the stop.
func TestAllowanceIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := meteredEnv(func() time.Duration { return time.Hour })
		e.Scheduling.Probe()
		require.Equal(t, maxSlack, e.Scheduling.Slack(1))
		for range 3 {
			e.SleepAndSample(time.Second)
			require.Equal(t, maxSlack, e.Scheduling.Slack(1))
		}
		require.Equal(t, time.Hour, e.Scheduling.SustainedDelay())
	})
}
