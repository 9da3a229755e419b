package proc

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSparseSamplingMeasuresThrottlingWithThreeTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := throttledEnv(quotaPeriod, quotaPeriod*3/4)
		for range 20 {
			c.timers = 0
			require.True(t, e.SleepAndSampleSparsely(time.Second, 3))
			require.LessOrEqual(t, c.timers, 3)
		}
		c.quota = quotaPeriod / 4
		for range 10 {
			e.SleepAndSampleSparsely(time.Second, 3)
		}
		for range 100 {
			e.SleepAndSampleSparsely(time.Second, 3)
			// The mean wait is 75²/200 ms. Only timers that span the period stay close to it.
			require.InDelta(t, 28*time.Millisecond, e.Scheduling.SustainedDelay(), float64(15*time.Millisecond))
		}
		e.Abort()
		require.False(t, e.SleepAndSampleSparsely(time.Second, 3))
	})
}
