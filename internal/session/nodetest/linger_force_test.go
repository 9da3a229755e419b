package session_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A replica that has not yet applied the forced release of its lingering lock still grants it from memory. That grant
// is fenced by the next holder's token, and is revoked once the replica catches up.
func TestForcedLingerOnALaggingReplica(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		leader, _ := probe.Engine(nodes[1], 0).Leader()
		lagging := leader%5 + 1
		acquire := func() *quorumlock.Hold {
			h, err := nodes[lagging].TryAcquire(simtest.Soon(t), "doc", quorumlock.Linger(time.Minute))
			require.NoError(t, err)
			return h
		}
		first := acquire()
		s.Pause(lagging, true)
		require.NoError(t, nodes[leader].Admin().ForceRelease(simtest.Soon(t), "doc", first.Token(), quorumlock.Audit{By: "somebody", Reason: "test"}))
		require.NoError(t, first.Release(simtest.Soon(t)))

		next := simtest.Acquired(t, nodes[leader], "doc")
		stale := acquire()
		require.Less(t, stale.Token(), next.Token())
		s.Pause(lagging, false)
		synctest.Wait()
		require.ErrorIs(t, stale.Err(), quorumlock.ErrRevoked)
		_, err := nodes[lagging].TryAcquire(simtest.Soon(t), "doc", quorumlock.Linger(time.Minute))
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, next.Err())
	})
}
