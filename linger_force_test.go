package quorumlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A replica that has not yet applied the forced release of its lingering lock still grants it from memory. That grant
// is fenced by the next holder's token, and is revoked once the replica catches up.
func TestForcedLingerOnALaggingReplica(t *testing.T) {
	inSimAtLevel(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		leader, _ := XEngine(nodes[1], 0).Leader()
		lagging := leader%5 + 1
		acquire := func() *Hold {
			h, err := nodes[lagging].TryAcquire(soon(t), "doc", Linger(time.Minute))
			require.NoError(t, err)
			return h
		}
		first := acquire()
		s.Pause(lagging, true)
		require.NoError(t, nodes[leader].Admin().ForceRelease(soon(t), "doc", first.Token(), Audit{By: "somebody", Reason: "test"}))
		require.NoError(t, first.Release(soon(t)))

		next := acquired(t, nodes[leader], "doc")
		stale := acquire()
		require.Less(t, stale.Token(), next.Token())
		s.Pause(lagging, false)
		synctest.Wait()
		require.ErrorIs(t, stale.Err(), ErrRevoked)
		_, err := nodes[lagging].TryAcquire(soon(t), "doc", Linger(time.Minute))
		require.ErrorIs(t, err, ErrHeld)
		require.NoError(t, next.Err())
	})
}
