package members_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// movedAll prepares all replicas of a cluster that is down for a start at other addresses,
// and returns these.
func movedAll(c *testcluster.Cluster) map[uint64]string {
	places := make(map[uint64]string)
	for _, n := range c.Nodes {
		n.MoveTo(c.NewAddress())
		places[n.ID()] = n.Address
	}
	return places
}

// startAll opens replicas one after the other, each of which must open though no majority is
// there, and waits until all are ready.
func startAll(c *testcluster.Cluster, order []uint64) {
	c.T.Helper()
	c.StartReplicas(order...)
	simtest.GoesOn(c.T, c.ByID())
}

func shuffled(t *testing.T, ids []uint64) (order []uint64) {
	for _, i := range testenv.Rand(t, 0).Perm(len(ids)) {
		order = append(order, ids[i])
	}
	return order
}

// All addresses change at once, by the procedure in docs/PEERS.md: initial members and one that
// joined, in any order, one of them started a second time meanwhile.
func TestAllAddressesChange(t *testing.T) {
	testenv.SkipSlow(t)
	withAndWithoutTLS(t, testAllAddressesChange)
}

func testAllAddressesChange(t *testing.T, named func(*quorumlock.Options)) {
	c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, named).Up()
	ctx := testenv.Within(t, 2*testenv.Patience)
	for _, id := range []uint64{4, 5} {
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, id, c.Schedule().Address))
		c.StartReplicas(id)
	}
	h, err := c.Replica(1).Acquire(ctx, "before")
	require.NoError(t, err)
	all := c.IDs()

	c.StopReplicas(all...)
	places := movedAll(c)
	for _, n := range c.Nodes {
		n.Options.Contacts = places
		n.Options.Members, n.Options.Join = nil, true // as is recommended once a cluster is bootstrapped
	}
	order := shuffled(t, all)
	first, err := c.Open(c.Replica(order[0]).Options)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	startAll(c, order)
	for id, addr := range places {
		c.Replica(order[0]).AwaitMember(id, "it is known where it is", func(m *raft.Member) bool { return m.Address == addr })
	}
	after, err := c.Replica(order[0]).Acquire(ctx, "before")
	require.NoError(t, err)
	require.Greater(t, after.Token(), h.Token(), "the state was kept")

	// What was learned is on record: without the contacts they find each other again.
	c.StopReplicas(all...)
	for _, n := range c.Nodes {
		n.Options.Contacts = nil
	}
	startAll(c, order)
}

// Initial members that are given new Members come back; for one that joined, an address of one of
// them is enough, or that a member is told where it is now.
func TestJoinersAfterAllAddressesChanged(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Lasting).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		for _, id := range []uint64{4, 5} {
			require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, id, c.Schedule().Address))
			c.StartReplicas(id)
		}
		c.StopReplicas(c.IDs()...)
		places := movedAll(c)
		initialMembers := map[uint64]string{1: places[1], 2: places[2], 3: places[3]}
		for id := range initialMembers {
			c.Replica(id).Options.Members = initialMembers
		}
		c.Replica(4).Options.Contacts = map[uint64]string{2: places[2]}
		startAll(c, []uint64{4, 1, 2, 3})
		c.Replica(4).AwaitMember(1, "the one that it was told of told it", func(m *raft.Member) bool { return m.Address == places[1] })

		testenv.Eventually(t, "4 has met 3", func() bool { return c.Replica(4).PeerStore().Address(3) == places[3] })

		// Nobody finds the last one, and it finds nobody.
		n := c.Replica(5).Start()
		lost := c.NewAddress()
		require.ErrorIs(t, c.Replica(4).Admin().AddReplica(ctx, 3, lost), quorumlock.ErrMember, "that one is where it says")
		require.ErrorIs(t, c.Replica(4).Admin().AddReplica(ctx, 4, lost), quorumlock.ErrMember, "nor is this one to be told where it is")
		require.NoError(t, c.Replica(2).Admin().AddReplica(ctx, 5, lost), "a mistake that can be mended")
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 5, places[5]))
		require.NoError(t, n.Ready(ctx))
		simtest.GoesOn(t, c.ByID())
		for _, id := range c.IDs() {
			c.Replica(id).AwaitMember(5, "what it says itself stands", func(m *raft.Member) bool { return m.Address == places[5] })
		}
	})
}

// A cluster whose initial members were all replaced is brought back where everything is somewhere
// else: started one at a time, and each with the address of one other only.
func TestAllAddressesChangeWithoutAnInitialMember(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		for id := uint64(4); id <= 6; id++ {
			old := id - 3
			require.NoError(t, c.Replica(old).Admin().AddReplica(ctx, id, c.Schedule().Address))
			c.StartReplicas(id)
			c.Replica(id).Remove(ctx, old)
			c.Replica(old).AwaitFailure()
			c.StopReplicas(old)
			c.Delete(c.Replica(old))
			c.Replica(id).AwaitMember(id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
		}
		c.StopReplicas(4, 5, 6)
		places := movedAll(c)
		o := c.Replica(4).Options
		o.Join, o.Members = false, map[uint64]string{4: places[4], 5: places[5], 6: places[6]}
		_, err := c.Open(o)
		require.ErrorIs(t, err, quorumlock.ErrMembers)
		require.ErrorContains(t, err, "addresses of others in Contacts")
		for id, next := range map[uint64]uint64{4: 5, 5: 6, 6: 4} {
			c.Replica(id).Options.Contacts = map[uint64]string{next: places[next], 1: c.NewAddress()} // and of one that is gone for good
		}
		startAll(c, shuffled(t, []uint64{4, 5, 6}))
		for _, id := range c.IDs() {
			for other, addr := range places {
				c.Replica(id).AwaitMember(other, "it is known where it is", func(m *raft.Member) bool { return m.Address == addr })
			}
		}
	})
}

// Contacts found nothing: a first start needs more than them, and with an empty directory a
// initial member of then hears by them that the cluster goes on without it.
func TestContactsBootstrapNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk).Up()
		ctx := testenv.Within(t, testenv.Patience)
		o := c.Replica(3).Options
		o.Members, o.Dir, o.Contacts = nil, c.NewDir(), map[uint64]string{1: c.Replica(1).Address}
		_, err := c.Open(o)
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, "its first start needs Members, or Join")

		c.Replica(1).Remove(ctx, 3)
		c.StopReplicas(3)
		testenv.Eventually(t, "it is noted", func() bool { return c.Replica(1).PeerStore().Removed(3) })
		o.Members = map[uint64]string{1: c.NewAddress(), 2: c.NewAddress(), 3: c.NewAddress()} // of a time that is over
		o.Address = o.Members[3]
		require.ErrorIs(t, c.StartError(ctx, o), quorumlock.ErrRemoved)

		// One that joins finds the cluster by them before anyone was told where it is.
		joins := c.Schedule()
		joins.Options.ReplicaID, joins.Options.Contacts = 7, map[uint64]string{2: c.Replica(2).Address}
		joins.Start()
		testenv.Eventually(t, "it is heard", func() bool { return c.Replica(2).PeerStore().EverConnected(7) })
		require.NoError(t, c.Replica(2).Admin().AddReplica(ctx, 7, joins.Address))
		require.NoError(t, c.Replica(7).Ready(ctx))
		simtest.GoesOn(t, c.ByID())
	})
}
