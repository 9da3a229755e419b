package members_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Replicas that were added and then started in a wrong way refuse all others. However many
// they are, those that work go on, initial members and those who joined.
func TestMembersMistakenJoiners(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk)
		var logs [5]testenv.Lines // by replica ID
		c.Each(func(n *testcluster.Node) { n.Options.Logger = logs[n.Options.ReplicaID].Logger() })
		c.Up()
		ctx := testenv.Within(t, testenv.Patience)
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 4, c.Schedule().Address))
		c.Replica(4).Options.Logger = logs[4].Logger()
		c.StartReplicas(4)
		for _, mistake := range []func(*quorumlock.Options){
			func(o *quorumlock.Options) { o.Groups = 3 },
			func(o *quorumlock.Options) { o.Groups = 4 },
			func(o *quorumlock.Options) { o.Join, o.Members = false, map[uint64]string{7: o.Address} },
		} {
			o := c.Schedule().Options
			require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, o.ReplicaID, o.Address))
			mistake(&o)
			_, err := c.Open(o)
			require.NoError(t, err)
		}
		for _, id := range c.IDs() {
			testenv.Eventually(t, "all are refused", func() bool {
				refused := logs[id].Count("a peer refuses this replica")
				return refused >= 3 || id == 4 && refused == 2 // who joined was bootstrapped with nobody
			})
		}
		simtest.GoesOn(t, c.ByID())
		for _, id := range c.IDs() {
			require.NoError(t, probe.Err(c.Replica(id).Node))
		}
	})
}

// A replica takes itself out of several groups, one after the other.
func TestMembersRemovesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 3 }).Up()
		ctx := testenv.Within(t, testenv.Patience)
		leader := c.LeaderID()
		c.Replica(leader).Remove(ctx, leader)
		c.Replica(leader).AwaitFailure()
		require.ErrorIs(t, probe.Err(c.Replica(leader).Node), quorumlock.ErrRemoved)
		c.StopReplicas(leader)
		for _, id := range c.IDs() {
			testenv.Eventually(t, "it is out of all groups", func() bool { return c.Replica(id).PeerStore().Removed(leader) })
		}
		simtest.GoesOn(t, c.ByID())
	})
}

// A replica finishes its own removal although it never saw the first group commit it.
func TestMembersRemovesItselfAfterAMissedCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 }).Up()
		ctx := testenv.Within(t, testenv.Patience)
		c.Faults.Isolate(3)
		for _, n := range []*quorumlock.Node{c.Replica(1).Node, c.Replica(2).Node} { // both have applied it before replica 3 returns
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
		c.Replica(3).Remove(ctx, 3)
		testenv.Eventually(t, "it is out of all groups", func() bool { return c.Replica(1).PeerStore().Removed(3) })
	})
}

// The address of a replica that says it itself is not another's to say.
func TestMembersOwnAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk).Up()
		ctx := testenv.Within(t, testenv.Patience)
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 1, c.Replica(1).Address), "it is a member already")
		require.ErrorIs(t, c.Replica(1).Admin().AddReplica(ctx, 1, c.NewAddress()), quorumlock.ErrMember)
		members, err := c.Replica(1).Admin().Members(ctx)
		require.NoError(t, err)
		require.Equal(t, c.Replica(1).Address, members[0].Address)
	})
}
