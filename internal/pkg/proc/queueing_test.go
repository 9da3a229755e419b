package proc

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A yield takes no simulated time, so each new measurement is 0.
func TestQueueingDelayIsMeasuredOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 30 * time.Millisecond
		m := NewSchedulingMeter(nil)
		require.Zero(t, m.QueueingDelay())
		synctest.Wait()
		require.NotNil(t, m.queueing.latest.Load())
		for _, c := range []struct{ age, first, second time.Duration }{
			{queueingInterval - 1, delay, delay},
			{queueingInterval, delay, 0},
			{queueingMaxAge - 1, delay, 0},
			{queueingMaxAge, 0, 0},
		} {
			m.queueing.latest.Store(&queueingSample{delay, time.Now()})
			time.Sleep(c.age)
			require.Equal(t, c.first, m.QueueingDelay(), "at the age of %v", c.age)
			synctest.Wait()
			require.Equal(t, c.second, m.QueueingDelay(), "again at the age of %v", c.age)
		}
	})
}

func TestOneStallIsNoQueueingDelay(t *testing.T) {
	yields := []time.Duration{time.Second, 2 * time.Millisecond, time.Millisecond}
	m := NewSchedulingMeter(func() (d time.Duration) {
		d, yields = yields[0], yields[1:]
		return d
	})
	m.measureQueueing()
	require.Equal(t, 2*time.Millisecond, m.queueing.latest.Load().delay)
}

func TestStarvedProcessReportsItsSustainedDelay(t *testing.T) {
	const delay = 700 * time.Millisecond
	m := NewSchedulingMeter(nil)
	for range 3 {
		m.record(0, delay, time.Second, time.Second)
	}
	require.Equal(t, delay, m.QueueingDelay())
	require.False(t, m.queueing.running.Load() || m.queueing.latest.Load() != nil, "a measurement was started")
}
