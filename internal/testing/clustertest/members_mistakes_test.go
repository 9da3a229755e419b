package clustertest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Replicas that were added and then started in a wrong way refuse all others. However many
// they are, those that work go on, initial members and those who joined.
func TestMembersMistakenJoiners(t *testing.T) {
	testenv.SkipSlow(t)
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 4, c.Joiner(4)))
	c.OpenNodes(4)
	for id, mistake := range map[uint64]func(*quorumlock.Options){
		5: func(o *quorumlock.Options) { o.Groups = 3 },
		6: func(o *quorumlock.Options) { o.Groups = 4 },
		7: func(o *quorumlock.Options) { o.Join, o.Members = false, map[uint64]string{7: o.Address} },
	} {
		require.NoError(t, c.Node(1).Admin().AddReplica(ctx, id, c.Joiner(id)))
		o := c.Options[id]
		mistake(&o)
		n, err := quorumlock.Open(o)
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
	}
	for _, id := range c.IDs() {
		testenv.Eventually(t, "all are refused", func() bool {
			refused := probe.Host(c.Node(id)).(*replica.Replica).RejectionCount()
			return refused >= 3 || id == 4 && refused == 2 // who joined was bootstrapped with nobody
		})
	}
	simtest.GoesOn(t, c.Nodes)
	for _, id := range c.IDs() {
		require.NoError(t, probe.Err(c.Node(id)))
	}
}

// A replica takes itself out of several groups, one after the other.
func TestMembersRemovesItself(t *testing.T) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 3 })
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	leader := c.Leader()
	c.Remove(ctx, leader, leader)
	c.AwaitFailure(leader)
	require.ErrorIs(t, probe.Err(c.Node(leader)), quorumlock.ErrRemoved)
	c.CloseNodes(leader)
	for _, id := range c.IDs() {
		testenv.Eventually(t, "it is out of all groups", func() bool { return c.RemovedOfAll(id)[leader] })
	}
	simtest.GoesOn(t, c.Nodes)
}

// A replica finishes its own removal although it never saw the first group commit it.
func TestMembersRemovesItselfAfterAMissedCommit(t *testing.T) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	c.Faults.Isolate(3)
	for _, n := range []*quorumlock.Node{c.Node(1), c.Node(2)} { // both have applied it before replica 3 returns
		testenv.Eventually(t, "3 is out of the first group", func() bool {
			m, err := simtest.Membership(ctx, n, 0)
			require.NoError(t, err)
			if !m.Removed[3] {
				try, cancel := context.WithTimeout(ctx, probe.Options(n).ElectionTimeout)
				defer cancel()
				_ = probe.Engine(n, 0).Change(try, m.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: 3})
			}
			return m.Removed[3]
		})
	}
	c.Faults.Heal()
	c.Remove(ctx, 3, 3)
	testenv.Eventually(t, "it is out of all groups", func() bool { return c.RemovedOfAll(1)[3] })
}

// The address of a replica that says it itself is not another's to say.
func TestMembersOwnAddress(t *testing.T) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 1, c.Options[1].Address), "it is a member already")
	require.ErrorIs(t, c.Node(1).Admin().AddReplica(ctx, 1, c.Joiner(9)), quorumlock.ErrMember)
	members, err := c.Node(1).Admin().Members(ctx)
	require.NoError(t, err)
	require.Equal(t, c.Options[1].Address, members[0].Address)
}
