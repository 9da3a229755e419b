package members_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// newClusterWithNonVoter opens voters 1 to 3 and non-voter 4, which have all greeted each other.
func newClusterWithNonVoter(t *testing.T) (*testcluster.Cluster, context.Context) {
	t.Helper()
	c := testcluster.New(t, testcluster.Members(3), simtest.Brisk).Up()
	ctx := testenv.Within(t, testenv.Patience)
	require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 4, c.Schedule().Address))
	c.Replica(4).Options.NonVoting = true
	c.StartReplicas(4)
	for _, id := range c.IDs() { // or a first greeting that is still due would carry the address
		probe.Host(c.Replica(id).Node).Alive(ctx, c.IDs())
	}
	return c, ctx
}

// A non-voter may be promoted and lead before the added replica has started, and must then be able to dial it.
func TestNonVoterLearnsTheAddressOfAnAddedReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithNonVoter(t)
		address := c.Schedule().Address
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 5, address))
		c.Replica(4).AwaitMember(5, "replica 4 knows the address", func(m *raft.Member) bool { return m != nil && m.Address == address })
	})
}

// A non-voter of an older release never asks for an address, so it must be told.
func TestIntroduceReachesNonVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithNonVoter(t)
		address := c.Schedule().Address
		testenv.Eventually(t, "replica 4 is told", func() bool { // a greeting can time out
			require.NoError(t, probe.Host(c.Replica(1).Node).AnnounceAddress(ctx, 5, address))
			return probe.Host(c.Replica(4).Node).Observe().Addresses[5] == address
		})
	})
}

// A member that the caller of AddReplica cannot reach sees the addition in the log, which has no addresses.
func TestMemberAsksForAnAddressThatItMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithNonVoter(t)
		caller := slices.Min(c.FollowerIDs())
		c.Faults.Cut(caller, 4)
		address := c.Schedule().Address
		require.NoError(t, c.Replica(caller).Admin().AddReplica(ctx, 5, address))
		c.Faults.Heal() // the caller may have become the leader
		c.Replica(4).AwaitMember(5, "replica 4 knows the address", func(m *raft.Member) bool { return m != nil && m.Address == address })
	})
}
