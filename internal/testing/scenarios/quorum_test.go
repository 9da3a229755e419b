package scenarios

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestEveryCallEndsAtItsDeadline(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const limit = 500 * time.Millisecond
		calls := simtest.EveryCall(nodes[1], simtest.Acquired(t, nodes[1], "held"))
		s.Cut(3, 4, 5)
		for name, call := range calls {
			start, want := time.Now(), limit
			if name == "Validate and Release" { // Release gets an election timeout if its ctx has ended
				want += quorumlock.DefaultElectionTimeout
			}
			require.ErrorIs(t, call(testenv.Within(t, limit)), quorumlock.ErrNoQuorum, name)
			if name == "TryAcquire" && time.Since(start) < limit { // the earlier calls have given the node time to learn of the outage
				continue
			}
			require.Equal(t, want, time.Since(start), name)
		}
	})
}
