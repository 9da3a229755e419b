package members_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Bad calls change nothing, and say what was wrong.
func TestMembersBadCalls(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.NoError(t, nodes[1].Admin().AddReplica(simtest.Soon(t), 7, simlog.Address(7)))
		leader, term := probe.Engine(nodes[1], 0).Leader()
		for _, to := range []uint64{0, 6, 7} { // the last one has no vote
			require.ErrorIs(t, nodes[1].Admin().TransferLeadership(simtest.Soon(t), to), quorumlock.ErrNotMember)
		}
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := nodes[1].Admin().Members(gone)
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, nodes[1].Admin().TransferLeadership(gone, 2), context.Canceled)
		//nolint:staticcheck // SA1012: that is what is tested
		_, err = nodes[1].Admin().Members(nil)
		require.ErrorIs(t, err, simtest.Invalid("ctx"))
		now, nowTerm := probe.Engine(nodes[2], 0).Leader()
		require.Equal(t, []uint64{leader, term}, []uint64{now, nowTerm})

		s.Cut(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = nodes[1].Admin().Members(ctx)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, err, context.DeadlineExceeded)

		require.NoError(t, nodes[3].Close())
		_, err = nodes[3].Admin().Members(simtest.Soon(t))
		require.ErrorIs(t, err, quorumlock.ErrClosed)
		require.ErrorIs(t, nodes[3].Admin().TransferLeadership(simtest.Soon(t), 2), quorumlock.ErrClosed)
	})
}
