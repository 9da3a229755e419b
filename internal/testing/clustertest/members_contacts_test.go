package clustertest

import (
	"context"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// movedAll prepares all replicas of a cluster that is down for a start at other addresses,
// and returns these.
func movedAll(c *testcluster.Fixed) map[uint64]string {
	places := make(map[uint64]string)
	addrs := testenv.FreeAddresses(c.T, len(c.Options))
	for i, id := range slices.Sorted(maps.Keys(c.Options)) {
		places[id] = addrs[i]
		o := c.Options[id]
		o.Address = addrs[i]
		c.Options[id] = o
	}
	return places
}

// startAll opens replicas one after the other, each of which must open though no majority is
// there, and waits until all are ready.
func startAll(c *testcluster.Fixed, order []uint64) {
	c.T.Helper()
	for _, id := range order {
		n, err := quorumlock.Open(c.Options[id])
		require.NoError(c.T, err, "replica %d", id)
		c.Mu.Lock()
		c.Nodes[id] = n
		c.Mu.Unlock()
	}
	ctx, cancel := context.WithTimeout(c.T.Context(), testenv.Patience)
	defer cancel()
	for _, id := range order {
		require.NoError(c.T, c.Node(id).Ready(ctx), "replica %d", id)
	}
	simtest.GoesOn(c.T, c.Nodes)
}

func shuffled(t *testing.T, ids []uint64) (order []uint64) {
	for _, i := range testenv.Rand(t, 0).Perm(len(ids)) {
		order = append(order, ids[i])
	}
	return order
}

// All addresses change at once, by the procedure in docs/OPERATIONS.md: initial members and one that
// joined, in any order, one of them started a second time meanwhile.
func TestAllAddressesChange(t *testing.T) {
	testenv.SkipSlow(t)
	for name, setting := range map[string]func(*quorumlock.Options){"plain": func(*quorumlock.Options) {}, "TLS": namedBy(t, newCA(t, "ca"))} {
		t.Run(name, func(t *testing.T) {
			testAllAddressesChange(t, setting)
		})
	}
}

func testAllAddressesChange(t *testing.T, named func(*quorumlock.Options)) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk, named)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	for _, id := range []uint64{4, 5} {
		c.Joiner(id)
		o := c.Options[id]
		named(&o)
		c.Options[id] = o
		require.NoError(t, c.Node(1).Admin().AddReplica(ctx, id, o.Address))
		c.OpenNodes(id)
	}
	h, err := c.Node(1).Acquire(ctx, "before")
	require.NoError(t, err)
	all := c.IDs()

	c.CloseNodes(all...)
	places := movedAll(c)
	for id, o := range c.Options {
		o.Contacts = places
		o.Members, o.Join = nil, true // as is recommended once a cluster is bootstrapped
		c.Options[id] = o
	}
	order := shuffled(t, all)
	first, err := quorumlock.Open(c.Options[order[0]])
	require.NoError(t, err)
	require.NoError(t, first.Close())
	startAll(c, order)
	for id, addr := range places {
		c.AwaitMember(order[0], id, "it is known where it is", func(m *raft.Member) bool { return m.Address == addr })
	}
	after, err := c.Node(order[0]).Acquire(ctx, "before")
	require.NoError(t, err)
	require.Greater(t, after.Token(), h.Token(), "the state was kept")

	// What was learned is on record: without the contacts they find each other again.
	c.CloseNodes(all...)
	for id, o := range c.Options {
		o.Contacts = nil
		c.Options[id] = o
	}
	startAll(c, order)
}

// Initial members that are given new Members come back; for one that joined, an address of one of
// them is enough, or that a member is told where it is now.
func TestJoinersAfterAllAddressesChanged(t *testing.T) {
	testenv.SkipSlow(t)
	// Not brisk: a replica that is silent for two election timeouts counts as dead.
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Lasting)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	for _, id := range []uint64{4, 5} {
		require.NoError(t, c.Node(1).Admin().AddReplica(ctx, id, c.Joiner(id)))
		c.OpenNodes(id)
	}
	c.CloseNodes(c.IDs()...)
	places := movedAll(c)
	initialMembers := map[uint64]string{1: places[1], 2: places[2], 3: places[3]}
	for id := range initialMembers {
		o := c.Options[id]
		o.Members = initialMembers
		c.Options[id] = o
	}
	o := c.Options[4]
	o.Contacts = map[uint64]string{2: places[2]}
	c.Options[4] = o
	startAll(c, []uint64{4, 1, 2, 3})
	c.AwaitMember(4, 1, "the one that it was told of told it", func(m *raft.Member) bool { return m.Address == places[1] })

	testenv.Eventually(t, "4 has met 3", func() bool { return bookOf(c.Node(4)).Address(3) == places[3] })

	// Nobody finds the last one, and it finds nobody.
	n, err := quorumlock.Open(c.Options[5])
	require.NoError(t, err)
	c.Nodes[5] = n
	lost := testenv.FreeAddresses(t, 1)[0]
	require.ErrorIs(t, c.Node(4).Admin().AddReplica(ctx, 3, lost), quorumlock.ErrMember, "that one is where it says")
	require.ErrorIs(t, c.Node(4).Admin().AddReplica(ctx, 4, lost), quorumlock.ErrMember, "nor is this one to be told where it is")
	require.NoError(t, c.Node(2).Admin().AddReplica(ctx, 5, lost), "a mistake that can be mended")
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 5, places[5]))
	require.NoError(t, n.Ready(ctx))
	simtest.GoesOn(t, c.Nodes)
	for _, id := range c.IDs() {
		c.AwaitMember(id, 5, "what it says itself stands", func(m *raft.Member) bool { return m.Address == places[5] })
	}
}

// A cluster whose initial members were all replaced is brought back where everything is somewhere
// else: started one at a time, and each with the address of one other only.
func TestAllAddressesChangeWithoutAnInitialMember(t *testing.T) {
	testenv.SkipSlow(t)
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	for id := uint64(4); id <= 6; id++ {
		old := id - 3
		require.NoError(t, c.Node(old).Admin().AddReplica(ctx, id, c.Joiner(id)))
		c.OpenNodes(id)
		c.Remove(ctx, id, old)
		c.AwaitFailure(old)
		c.CloseNodes(old)
		delete(c.Options, old)
		c.AwaitMember(id, id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	c.CloseNodes(4, 5, 6)
	places := movedAll(c)
	o := c.Options[4]
	o.Join, o.Members = false, map[uint64]string{4: places[4], 5: places[5], 6: places[6]}
	_, err := quorumlock.Open(o)
	require.ErrorIs(t, err, quorumlock.ErrMembers)
	require.ErrorContains(t, err, "addresses of others in Contacts")
	for id, next := range map[uint64]uint64{4: 5, 5: 6, 6: 4} {
		o := c.Options[id]
		o.Contacts = map[uint64]string{next: places[next], 1: testenv.FreeAddresses(t, 1)[0]} // and of one that is gone for good
		c.Options[id] = o
	}
	startAll(c, shuffled(t, []uint64{4, 5, 6}))
	for _, id := range c.IDs() {
		for other, addr := range places {
			c.AwaitMember(id, other, "it is known where it is", func(m *raft.Member) bool { return m.Address == addr })
		}
	}
}

// Contacts found nothing: a first start needs more than them, and with an empty directory a
// initial member of then hears by them that the cluster goes on without it.
func TestContactsBootstrapNothing(t *testing.T) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	o := c.Options[3]
	o.Members, o.Dir, o.Contacts = nil, t.TempDir(), map[uint64]string{1: c.Options[1].Address}
	_, err := quorumlock.Open(o)
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	require.ErrorContains(t, err, "its first start needs Members, or Join")

	c.Remove(ctx, 1, 3)
	c.CloseNodes(3)
	testenv.Eventually(t, "it is noted", func() bool { return bookOf(c.Node(1)).Removed(3) })
	o.Members = make(map[uint64]string)
	for i, addr := range testenv.FreeAddresses(t, 3) { // of a time that is over
		o.Members[uint64(i+1)] = addr
	}
	o.Address = o.Members[3]
	require.ErrorIs(t, startError(ctx, o), quorumlock.ErrRemoved)

	// One that joins finds the cluster by them before anyone was told where it is.
	joins := c.Options[1]
	joins.ReplicaID, joins.Address, joins.Dir = 7, testenv.FreeAddresses(t, 1)[0], t.TempDir()
	joins.Members, joins.Join, joins.Contacts = nil, true, map[uint64]string{2: c.Options[2].Address}
	c.Options[7] = joins
	n, err := quorumlock.Open(joins)
	require.NoError(t, err)
	c.Nodes[7] = n
	testenv.Eventually(t, "it is heard", func() bool { return bookOf(c.Node(2)).EverConnected(7) })
	require.NoError(t, c.Node(2).Admin().AddReplica(ctx, 7, joins.Address))
	require.NoError(t, c.Node(7).Ready(ctx))
	simtest.GoesOn(t, c.Nodes)
}
