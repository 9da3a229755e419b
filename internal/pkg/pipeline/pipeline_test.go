package pipeline

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func reading(roundTrip time.Duration) func() time.Duration {
	return func() time.Duration { return roundTrip }
}

func TestSampleReadsOncePerInterval(t *testing.T) {
	var w Window
	require.True(t, w.Sample(0, reading(50*time.Millisecond)))
	require.False(t, w.Sample(sampleInterval-1, reading(time.Millisecond)))
	require.True(t, w.Due(time.Hour, 2))
	require.True(t, w.Sample(sampleInterval, reading(time.Millisecond)))
	require.False(t, w.Due(time.Hour, 2))
}

func TestDue(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		roundTrip, sinceLast time.Duration
		inFlight             int
		want                 bool
	}{
		"an unknown path":       {0, time.Second, 2, false},
		"a short path":          {ms, time.Second, 2, false},
		"zones, too soon":       {10 * ms, ms, 2, false},
		"zones":                 {10 * ms, 2 * ms, 10, true},
		"continents, too soon":  {160 * ms, 19 * ms, 2, false},
		"continents":            {160 * ms, 20 * ms, 2, true},
		"a log that is stalled": {10 * ms, time.Second, MaxInFlight, false},
	} {
		var w Window
		w.Sample(time.Second, reading(c.roundTrip))
		w.Sent(time.Second)
		require.Equal(t, c.want, w.Due(time.Second+c.sinceLast, c.inFlight), name)
	}
}

func TestLoadDoesNotPassForDistance(t *testing.T) {
	var w Window
	w.Sample(time.Second, reading(time.Millisecond))
	w.Sample(sampleLifetime, reading(50*time.Millisecond))
	require.False(t, w.Due(time.Hour, 2))
	w.Sample(2*sampleLifetime, reading(50*time.Millisecond))
	require.True(t, w.Due(time.Hour, 2), "the leader may have moved")
}
