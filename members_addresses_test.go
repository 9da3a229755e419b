package quorumlock

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/raft"
)

// newClusterWithNonVoter opens voters 1 to 3 and non-voter 4, which have all greeted each other.
func newClusterWithNonVoter(t *testing.T) (*cluster, context.Context) {
	t.Helper()
	c := newClusterAt(t, freeAddresses(t, 3), brisk)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 4, c.joiner(4)))
	o := c.options[4]
	o.NonVoting = true
	c.options[4] = o
	c.openNodes(4)
	for _, id := range c.ids() { // or a first greeting that is still due would carry the address
		XHost(c.node(id)).Alive(ctx, c.ids())
	}
	return c, ctx
}

// A non-voter may be promoted and lead before the added replica has started, and must then be able to dial it.
func TestNonVoterLearnsTheAddressOfAnAddedReplica(t *testing.T) {
	c, ctx := newClusterWithNonVoter(t)
	address := c.joiner(5)
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 5, address))
	c.awaitMember(4, 5, "replica 4 knows the address", func(m *raft.Member) bool { return m != nil && m.Address == address })
}

// A non-voter of an older release never asks for an address, so it must be told.
func TestIntroduceReachesNonVoters(t *testing.T) {
	c, ctx := newClusterWithNonVoter(t)
	address := c.joiner(5)
	eventually(t, "replica 4 is told", func() bool { // a greeting can time out
		require.NoError(t, XHost(c.node(1)).Introduce(ctx, 5, address))
		return XHost(c.node(4)).Places()[5] == address
	})
}

// A member that the caller of AddReplica cannot reach sees the addition in the log, which has no addresses.
func TestMemberAsksForAnAddressThatItMissed(t *testing.T) {
	c, ctx := newClusterWithNonVoter(t)
	caller := slices.Min(c.followers())
	c.faults.Cut(caller, 4)
	address := c.joiner(5)
	require.NoError(t, c.node(caller).Admin().AddReplica(ctx, 5, address))
	c.faults.Heal() // the caller may have become the leader
	c.awaitMember(4, 5, "replica 4 knows the address", func(m *raft.Member) bool { return m != nil && m.Address == address })
}
