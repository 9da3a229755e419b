package scenarios

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// As in one group, every name of a lost set keeps its lock delay.
func TestSetOverGroupsIsLostWithItsLockDelay(t *testing.T) {
	for _, forced := range []bool{false, true} {
		simtest.RunService(t, 3, func(s *simtest.Service) {
			n := s.Nodes[1]
			names := []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b"), simtest.NameIn(n, 2, "c"), simtest.NameIn(n, 2, "d")}
			all, err := n.AcquireAll(s.Ctx, names, quorumlock.MaxHold(8*time.Second), quorumlock.LockDelay(time.Minute))
			require.NoError(s.T, err)
			if forced {
				s.Force(names[0], all.TokenFor(names[0]))
			}
			<-all.Done()
			simtest.Elapse(time.Minute - time.Millisecond)
			for _, name := range names {
				_, err := s.Nodes[2].TryAcquire(s.Ctx, name)
				require.ErrorIs(s.T, err, quorumlock.ErrHeld, name)
			}
			simtest.Elapse(2 * time.Second)
			_, err = s.Nodes[2].TryAcquireAll(s.Ctx, names)
			require.NoError(s.T, err)
		})
	}
}
