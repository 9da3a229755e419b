package quorumlock

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
)

// Replicas that were added and then started in a wrong way refuse all others. However many
// they are, those that work go on, initial members and those who joined.
func TestMembersMistakenJoiners(t *testing.T) {
	skipSlow(t)
	c := newClusterAt(t, freeAddresses(t, 3), brisk)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 4, c.joiner(4)))
	c.openNodes(4)
	for id, mistake := range map[uint64]func(*Options){
		5: func(o *Options) { o.Groups = 3 },
		6: func(o *Options) { o.Groups = 4 },
		7: func(o *Options) { o.Join, o.Members = false, map[uint64]string{7: o.Address} },
	} {
		require.NoError(t, c.node(1).Admin().AddReplica(ctx, id, c.joiner(id)))
		o := c.options[id]
		mistake(&o)
		n, err := Open(o)
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
	}
	for _, id := range c.ids() {
		eventually(t, "all are refused", func() bool {
			refused := XHost(c.node(id)).(*replica.Replica).Refusals()
			return refused >= 3 || id == 4 && refused == 2 // who joined was bootstrapped with nobody
		})
	}
	goesOn(t, c.nodes)
	for _, id := range c.ids() {
		require.NoError(t, XErr(c.node(id)))
	}
}

// A replica takes itself out of several groups, one after the other.
func TestMembersRemovesItself(t *testing.T) {
	c := newClusterAt(t, freeAddresses(t, 3), brisk, func(o *Options) { o.Groups = 3 })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	leader := c.leader()
	c.remove(ctx, leader, leader)
	c.awaitFailure(leader)
	require.ErrorIs(t, XErr(c.node(leader)), ErrRemoved)
	c.closeNodes(leader)
	for _, id := range c.ids() {
		eventually(t, "it is out of all groups", func() bool { return c.removedOfAll(id)[leader] })
	}
	goesOn(t, c.nodes)
}

// A replica finishes its own removal although it never saw the first group commit it.
func TestMembersRemovesItselfAfterAMissedCommit(t *testing.T) {
	c := newClusterAt(t, freeAddresses(t, 3), brisk, func(o *Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c.faults.Isolate(3)
	for _, n := range []*Node{c.node(1), c.node(2)} { // both have applied it before replica 3 returns
		eventually(t, "3 is out of the first group", func() bool {
			m, err := membership(ctx, n, 0)
			require.NoError(t, err)
			if !m.Removed[3] {
				try, cancel := context.WithTimeout(ctx, XOptions(n).ElectionTimeout)
				defer cancel()
				_ = XEngine(n, 0).Change(try, m.Last, raft.Change{Kind: raft.RemoveMember, Replica: 3})
			}
			return m.Removed[3]
		})
	}
	c.faults.Heal()
	c.remove(ctx, 3, 3)
	eventually(t, "it is out of all groups", func() bool { return c.removedOfAll(1)[3] })
}

// The address of a replica that says it itself is not another's to say.
func TestMembersOwnAddress(t *testing.T) {
	c := newClusterAt(t, freeAddresses(t, 3), brisk)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 1, c.options[1].Address), "it is a member already")
	require.ErrorIs(t, c.node(1).Admin().AddReplica(ctx, 1, c.joiner(9)), ErrMember)
	members, err := c.node(1).Admin().Members(ctx)
	require.NoError(t, err)
	require.Equal(t, c.options[1].Address, members[0].Address)
}
