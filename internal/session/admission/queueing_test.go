package admission

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

func TestOnlyQueueingMakesASlowLaneCongested(t *testing.T) {
	for sample, want := range map[Sample]bool{
		{RTT: trip}:                 true, // from an earlier release
		{RTT: trip, Reported: true}: false,
		{RTT: trip, Reported: true, Queueing: 100 * time.Microsecond}: false,
		{RTT: trip, Reported: true, Queueing: 10 * time.Millisecond}:  true,
	} {
		withGate(t, []time.Duration{time.Millisecond}, func(t *testing.T, g *Gate) {
			for range 3 {
				g.Observe(0, sample)
			}
			require.Equal(t, want, !g.IsOpen(0), "%+v", sample)
			require.Positive(t, g.RoundTrip(), "timeouts allow for any cause")
		})
	}
}

func TestCallThatFindsNothingInFlightIsNotRefused(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		<-time.After(2 * trip)
		for range 3 {
			g.Observe(0, Sample{RTT: trip})
			deadline := time.Now().Add(time.Millisecond)
			ticket, err := enterLane(g, 0, "first", deadline)
			require.NoError(t, err)
			_, err = enterLane(g, 1, "second", deadline)
			require.ErrorIs(t, err, errs.ErrBusy)
			ticket.Release()
		}
	})
}

func TestTurnOfAStarvedProcessLastsLonger(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		g.env.Scheduling = proc.NewSchedulingMeter(func() time.Duration { return trip })
		g.env.Scheduling.Probe()
		began := time.Now()
		defer (<-enter(t.Context(), g, 0)).Release()
		(<-enter(t.Context(), g, 1)).Release()
		require.Equal(t, (3+waitsPerBatch)*trip, time.Since(began).Round(time.Millisecond))
	})
}
