package local_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A hold that ended before its MaxHold leaves no timer and no time behind.
func TestNothingRunsForWhatIsOver(t *testing.T) {
	const maxHold = 3 * time.Minute // ends after the timers are counted
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		own, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		h, err := nodes[1].Acquire(simtest.Soon(t), "a", quorumlock.MaxHold(maxHold))
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		h, err = own.Acquire(simtest.Soon(t), "b", quorumlock.MaxHold(maxHold), quorumlock.MinHold(time.Minute), quorumlock.LockDelay(time.Minute))
		require.NoError(t, err)
		require.NoError(t, nodes[2].Admin().ForceClose(simtest.Soon(t), own.ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
		synctest.Wait()
		require.ErrorIs(t, h.Err(), quorumlock.ErrRevoked)
		waiting, cancel := context.WithCancel(t.Context())
		w := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[1].Acquire(waiting, "b", quorumlock.MaxHold(maxHold), quorumlock.MinHold(time.Minute))
		})
		cancel()
		require.ErrorIs(t, (<-w).Err, context.Canceled)
		simtest.Elapse(2 * time.Minute)
		for id, n := range nodes {
			var times int
			probe.View(n, 0, func(state lockfsm.View) { times = len(state.Timers()) })
			noted, next := local.ProbeTimers(probe.Parts(n).Local.State, 0)
			require.Equal(t, []int{0, 0, 0}, []int{times, noted, next}, id)
		}
		simtest.Settled(t, nodes)
		before := s.Length()
		simtest.Elapse(2 * maxHold)
		var e wire.Entry
		for _, b := range s.Entries()[before:] {
			require.NoError(t, wire.DecodeEntry(b, &e))
			require.Empty(t, e.Commands, "renewals and nothing else")
		}
	})
}
