package fast_test

import (
	"context"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// retirement is the time after which an unused client of a slot has been closed.
const retirement = (2*limits.SlotIdleElectionTimeouts + 5) * electionTimeout

func TestSessionOfAFastHoldOutlastsRetirement(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		require.NoError(t, x.hold.Release(x.ctx))
		simtest.Elapse(retirement)
		ctx, s := simtest.Soon(x.t), x.hold.Session()
		require.ErrorIs(t, s.Err(), quorumlock.ErrSessionClosed)
		require.NotErrorIs(t, s.Err(), quorumlock.ErrClosed)
		for _, name := range []string{x.hold.Name(), "strict"} {
			_, err := s.Acquire(ctx, name)
			require.NoError(t, err)
		}
		require.NoError(t, s.Close(ctx))
	})
}

func TestFastWatchOutlastsRetirement(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*retirement)
		defer cancel()
		way := l.NewRoute(1, 2, 3, 4, 5)
		c, err := simtest.OpenClient(ctx, quorumlock.Options{}, way.Dial)
		require.NoError(t, err)
		defer c.Close()
		events := make(chan quorumlock.Event, 100)
		go forward(c.Watch(ctx, "fast/"), events)
		await := func(kind quorumlock.EventKind) (before []quorumlock.Event) {
			for e := range events {
				if e.Kind == kind {
					return before
				}
				before = append(before, e)
			}
			t.Fatalf("the watch ended before %v", kind)
			return nil
		}
		await(quorumlock.EventSynced)

		way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
		_, err = client().Acquire(ctx, "fast/meanwhile")
		require.NoError(t, err)
		simtest.Elapse(2 * retirement)
		way.SetFaults(lab.Faults{})
		await(quorumlock.EventMissed)
		var shown []quorumlock.LockInfo
		for _, e := range await(quorumlock.EventSynced) {
			shown = append(shown, e.Locks...)
		}
		require.NotEmpty(t, shown)
		require.Equal(t, "fast/meanwhile", shown[0].Name)
	})
}

// forward sends the events of a watch to a channel, and closes that at the first error.
func forward(watch iter.Seq2[quorumlock.Event, error], to chan<- quorumlock.Event) {
	defer close(to)
	for e, err := range watch {
		if err != nil {
			return
		}
		to <- e
	}
}
