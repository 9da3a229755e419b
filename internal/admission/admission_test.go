package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/errs"
	"github.com/quorumlock/quorumlock/internal/proc"
)

const trip = 200 * time.Millisecond

// withGate runs a test with a gate that has seen some round trips.
func withGate(t *testing.T, trips []time.Duration, test func(t *testing.T, g *Gate)) {
	synctest.Test(t, func(t *testing.T) {
		g := New(proc.New(proc.Config{Clock: clock.New(), ElectionTimeout: time.Second}))
		for _, took := range trips {
			g.Observe(took)
		}
		test(t, g)
	})
}

var congested = []time.Duration{time.Millisecond, trip, trip}

// enter has a call enter, and returns what gets its turn then.
func enter(ctx context.Context, g *Gate, lane int) <-chan *Turn {
	entered := make(chan *Turn, 1)
	go func() {
		if turn, err := g.Enter(ctx, lane); err == nil {
			entered <- turn
		}
	}()
	synctest.Wait()
	return entered
}

func TestWhatCountsAsCongestion(t *testing.T) {
	for name, c := range map[string]struct {
		trips []time.Duration
		want  bool
	}{
		"a distant cluster":     {[]time.Duration{trip, trip, trip, trip}, false},
		"one slow batch":        {[]time.Duration{time.Millisecond, time.Second, time.Millisecond}, false},
		"two slow batches":      {congested, true},
		"and a quick one":       {[]time.Duration{time.Millisecond, trip, trip, time.Millisecond}, true},
		"and eight quick ones":  {append(congested[:3:3], make([]time.Duration, 8)...), false},
		"within the threshold ": {[]time.Duration{time.Millisecond, 40 * time.Millisecond, 40 * time.Millisecond}, false},
	} {
		withGate(t, c.trips, func(t *testing.T, g *Gate) { require.Equal(t, c.want, g.Congested(), name) })
	}
}

func TestRoundTripIsKnownOnlyAmidCongestion(t *testing.T) {
	require.Zero(t, (*Gate)(nil).RoundTrip())
	withGate(t, []time.Duration{trip, trip, trip}, func(t *testing.T, g *Gate) { require.Zero(t, g.RoundTrip(), "a distant cluster") })
	withGate(t, congested, func(t *testing.T, g *Gate) {
		require.Equal(t, trip, g.RoundTrip())
		<-time.After(5 * time.Second)
		require.Zero(t, g.RoundTrip(), "nothing answers any more")
	})
}

func TestLanesTakeTurnsInOrder(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		first := <-enter(t.Context(), g, 1)
		gone, leave := context.WithCancel(t.Context())
		abandoned, second, third := enter(gone, g, 4), enter(t.Context(), g, 2), enter(t.Context(), g, 1)
		beside := enter(t.Context(), g, 2)
		leave()
		synctest.Wait()
		require.Empty(t, second)

		first.End()
		first.End()
		synctest.Wait()
		require.Empty(t, abandoned)
		require.Same(t, <-second, <-beside)
		require.Empty(t, third)

		began := time.Now()
		(<-third).End()
		require.Equal(t, 3*trip, time.Since(began), "the calls of the second turn wait in a lock's queue")
	})
}

func TestAllEnterWhenTheCongestionEnds(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		<-enter(t.Context(), g, 0)
		second, third := enter(t.Context(), g, 1), enter(t.Context(), g, 2)
		for g.Congested() {
			g.Observe(time.Millisecond)
		}
		synctest.Wait()
		require.Len(t, second, 1)
		require.Len(t, third, 1)
	})
}

func TestOnlyLastingCongestionRefuses(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		try := func(patience time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			turn, err := g.Enter(ctx, 1)
			turn.End()
			return err
		}
		require.NoError(t, try(time.Millisecond), "nothing is in flight")
		turn := <-enter(t.Context(), g, 0)
		require.ErrorIs(t, try(trip/4), context.DeadlineExceeded, "both batches may have met one election")
		require.ErrorIs(t, try(trip), errs.ErrBusy)
		time.AfterFunc(trip, turn.End)
		require.NoError(t, try(2*trip))

		g.Observe(time.Millisecond)
		require.True(t, g.Congested())
		turn = <-enter(t.Context(), g, 0)
		<-time.After(trip / 2)
		time.AfterFunc(time.Millisecond, turn.End)
		require.NoError(t, try(trip/4), "the last batch was quick")

		<-time.After(5 * time.Second)
		require.NoError(t, try(time.Millisecond))
		require.False(t, g.Congested(), "the round trips are too old")
	})
}
