package scenarios

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/simtest"
)

// As in one group, every name of a lost set keeps its lock delay.
func TestSetOverGroupsIsLostWithItsLockDelay(t *testing.T) {
	for _, forced := range []bool{false, true} {
		inService(t, 3, func(s *service) {
			n := s.nodes[1]
			names := []string{nameIn(n, 0, "a"), nameIn(n, 1, "b"), nameIn(n, 2, "c"), nameIn(n, 2, "d")}
			all, err := n.AcquireAll(s.ctx, names, quorumlock.MaxHold(8*time.Second), quorumlock.LockDelay(time.Minute))
			require.NoError(s.t, err)
			if forced {
				s.force(names[0], all.TokenFor(names[0]))
			}
			<-all.Done()
			simtest.Elapse(time.Minute - time.Millisecond)
			for _, name := range names {
				_, err := s.nodes[2].TryAcquire(s.ctx, name)
				require.ErrorIs(s.t, err, quorumlock.ErrHeld, name)
			}
			simtest.Elapse(2 * time.Second)
			_, err = s.nodes[2].TryAcquireAll(s.ctx, names)
			require.NoError(s.t, err)
		})
	}
}
