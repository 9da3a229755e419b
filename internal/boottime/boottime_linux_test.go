package boottime

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// What is carried on from a reading is never behind the clock itself, and hardly
// ahead of it.
func TestBootTimeFollowsTheClock(t *testing.T) {
	for range 200_000 {
		before, ok := readBootTime()
		got := Now()
		after, _ := readBootTime()
		if !ok || got < before || got > after+maxReadLatency { // require would take most of the time
			t.Fatalf("%v, %v, between %v and %v", ok, got, before, after)
		}
	}
}

// A suspension is seen by the next look, however soon it comes: the wall clock has
// moved on and the monotonic one has not. So is a wall clock that was set back.
func TestBootTimeSeesASuspension(t *testing.T) {
	t.Cleanup(func() { cachedReading.Store(nil) })
	// Outside a bubble, a thread that is preempted within time.Now sees the two clocks diverge by that delay.
	synctest.Test(t, func(t *testing.T) {
		for _, d := range []time.Duration{time.Hour, 2 * maxClockDrift, -2 * maxClockDrift, -time.Hour} {
			boot, _ := readBootTime()
			now := time.Now()
			cachedReading.Store(&bootReading{boot - d.Abs(), now.Sub(processStart), now.Add(-d).UnixNano()})
			require.GreaterOrEqual(t, Now(), boot)
		}
	})
}

func BenchmarkBootTime(b *testing.B) {
	for b.Loop() {
		Now()
	}
}
