package clustertest

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// newClusterWithNonVoter opens voters 1 to 3 and non-voter 4, which have all greeted each other.
func newClusterWithNonVoter(t *testing.T) (*testcluster.Fixed, context.Context) {
	t.Helper()
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	t.Cleanup(cancel)
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 4, c.Joiner(4)))
	o := c.Options[4]
	o.NonVoting = true
	c.Options[4] = o
	c.OpenNodes(4)
	for _, id := range c.IDs() { // or a first greeting that is still due would carry the address
		probe.Host(c.Node(id)).Alive(ctx, c.IDs())
	}
	return c, ctx
}

// A non-voter may be promoted and lead before the added replica has started, and must then be able to dial it.
func TestNonVoterLearnsTheAddressOfAnAddedReplica(t *testing.T) {
	c, ctx := newClusterWithNonVoter(t)
	address := c.Joiner(5)
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 5, address))
	c.AwaitMember(4, 5, "replica 4 knows the address", func(m *raft.Member) bool { return m != nil && m.Address == address })
}

// A non-voter of an older release never asks for an address, so it must be told.
func TestIntroduceReachesNonVoters(t *testing.T) {
	c, ctx := newClusterWithNonVoter(t)
	address := c.Joiner(5)
	testenv.Eventually(t, "replica 4 is told", func() bool { // a greeting can time out
		require.NoError(t, probe.Host(c.Node(1)).AnnounceAddress(ctx, 5, address))
		return probe.Host(c.Node(4)).Addresses()[5] == address
	})
}

// A member that the caller of AddReplica cannot reach sees the addition in the log, which has no addresses.
func TestMemberAsksForAnAddressThatItMissed(t *testing.T) {
	c, ctx := newClusterWithNonVoter(t)
	caller := slices.Min(c.Followers())
	c.Faults.Cut(caller, 4)
	address := c.Joiner(5)
	require.NoError(t, c.Node(caller).Admin().AddReplica(ctx, 5, address))
	c.Faults.Heal() // the caller may have become the leader
	c.AwaitMember(4, 5, "replica 4 knows the address", func(m *raft.Member) bool { return m != nil && m.Address == address })
}
