package members_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A member that the log does not name takes no vote.
func TestNoVoteBeforeBinding(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for _, id := range []uint64{4, 5} { // so there is a vote to be had
			require.NoError(t, nodes[1].Admin().RemoveReplica(simtest.Soon(t), id))
		}
		s.Alter(func() { s.Unmet = 6 })
		require.NoError(t, nodes[1].Admin().AddReplica(simtest.Soon(t), 6, simlog.Address(6)))
		joined := s.Joins(t, 6, func(*quorumlock.Options) {})
		defer func() { require.NoError(t, joined.Close()) }()
		simtest.Elapse(3 * members.MemberPollInterval)
		require.ErrorContains(t, members.ProbeCheckDiskBinding(probe.Parts(joined).Roster, 0), "has not recorded the disk ID of replica 6 yet")
		m, err := simtest.Membership(simtest.Soon(t), nodes[1], 0)
		require.NoError(t, err)
		require.False(t, m.IsVoter(6))
		require.NotContains(t, simtest.PairedIn(nodes[1]), uint64(6))
		s.Alter(func() { s.Unmet = 0 })
		simtest.Elapse(3 * members.MemberPollInterval)
		m, err = simtest.Membership(simtest.Soon(t), nodes[1], 0)
		require.NoError(t, err)
		require.True(t, m.IsVoter(6))
		require.Equal(t, simlog.Storage(6), simtest.PairedIn(nodes[1])[6])
	})
}
