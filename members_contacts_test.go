package quorumlock

import (
	"context"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

// movedAll prepares all replicas of a cluster that is down for a start at other addresses,
// and returns these.
func (c *cluster) movedAll() map[uint64]string {
	places := make(map[uint64]string)
	addrs := freeAddresses(c.t, len(c.options))
	for i, id := range slices.Sorted(maps.Keys(c.options)) {
		places[id] = addrs[i]
		o := c.options[id]
		o.Address = addrs[i]
		c.options[id] = o
	}
	return places
}

// startAll opens replicas one after the other, each of which must open though no majority is
// there, and waits until all are ready.
func (c *cluster) startAll(order []uint64) {
	c.t.Helper()
	for _, id := range order {
		n, err := Open(c.options[id])
		require.NoError(c.t, err, "replica %d", id)
		c.mu.Lock()
		c.nodes[id] = n
		c.mu.Unlock()
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	for _, id := range order {
		require.NoError(c.t, c.node(id).Ready(ctx), "replica %d", id)
	}
	goesOn(c.t, c.nodes)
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
	skipSlow(t)
	for name, setting := range map[string]func(*Options){"plain": func(*Options) {}, "TLS": namedBy(t, newCA(t, "ca"))} {
		t.Run(name, func(t *testing.T) {
			testAllAddressesChange(t, setting)
		})
	}
}

func testAllAddressesChange(t *testing.T, named func(*Options)) {
	c := newClusterAt(t, freeAddresses(t, 3), brisk, named)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	for _, id := range []uint64{4, 5} {
		c.joiner(id)
		o := c.options[id]
		named(&o)
		c.options[id] = o
		require.NoError(t, c.node(1).Admin().AddReplica(ctx, id, o.Address))
		c.openNodes(id)
	}
	h, err := c.node(1).Acquire(ctx, "before")
	require.NoError(t, err)
	all := c.ids()

	c.closeNodes(all...)
	places := c.movedAll()
	for id, o := range c.options {
		o.Contacts = places
		o.Members, o.Join = nil, true // as is recommended once a cluster is bootstrapped
		c.options[id] = o
	}
	order := shuffled(t, all)
	first, err := Open(c.options[order[0]])
	require.NoError(t, err)
	require.NoError(t, first.Close())
	c.startAll(order)
	for id, addr := range places {
		c.awaitMember(order[0], id, "it is known where it is", func(m *raft.Member) bool { return m.Address == addr })
	}
	after, err := c.node(order[0]).Acquire(ctx, "before")
	require.NoError(t, err)
	require.Greater(t, after.Token(), h.Token(), "the state was kept")

	// What was learned is on record: without the contacts they find each other again.
	c.closeNodes(all...)
	for id, o := range c.options {
		o.Contacts = nil
		c.options[id] = o
	}
	c.startAll(order)
}

// Initial members that are given new Members come back; for one that joined, an address of one of
// them is enough, or that a member is told where it is now.
func TestJoinersAfterAllAddressesChanged(t *testing.T) {
	skipSlow(t)
	// Not brisk: a replica that is silent for two election timeouts counts as dead.
	c := newClusterAt(t, freeAddresses(t, 3), lasting)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	for _, id := range []uint64{4, 5} {
		require.NoError(t, c.node(1).Admin().AddReplica(ctx, id, c.joiner(id)))
		c.openNodes(id)
	}
	c.closeNodes(c.ids()...)
	places := c.movedAll()
	initialMembers := map[uint64]string{1: places[1], 2: places[2], 3: places[3]}
	for id := range initialMembers {
		o := c.options[id]
		o.Members = initialMembers
		c.options[id] = o
	}
	o := c.options[4]
	o.Contacts = map[uint64]string{2: places[2]}
	c.options[4] = o
	c.startAll([]uint64{4, 1, 2, 3})
	c.awaitMember(4, 1, "the one that it was told of told it", func(m *raft.Member) bool { return m.Address == places[1] })

	eventually(t, "4 has met 3", func() bool { return bookOf(c.node(4)).Address(3) == places[3] })

	// Nobody finds the last one, and it finds nobody.
	n, err := Open(c.options[5])
	require.NoError(t, err)
	c.nodes[5] = n
	lost := freeAddresses(t, 1)[0]
	require.ErrorIs(t, c.node(4).Admin().AddReplica(ctx, 3, lost), ErrMember, "that one is where it says")
	require.ErrorIs(t, c.node(4).Admin().AddReplica(ctx, 4, lost), ErrMember, "nor is this one to be told where it is")
	require.NoError(t, c.node(2).Admin().AddReplica(ctx, 5, lost), "a mistake that can be mended")
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 5, places[5]))
	require.NoError(t, n.Ready(ctx))
	goesOn(t, c.nodes)
	for _, id := range c.ids() {
		c.awaitMember(id, 5, "what it says itself stands", func(m *raft.Member) bool { return m.Address == places[5] })
	}
}

// A cluster whose initial members were all replaced is brought back where everything is somewhere
// else: started one at a time, and each with the address of one other only.
func TestAllAddressesChangeWithoutAnInitialMember(t *testing.T) {
	skipSlow(t)
	c := newClusterAt(t, freeAddresses(t, 3), brisk)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	for id := uint64(4); id <= 6; id++ {
		old := id - 3
		require.NoError(t, c.node(old).Admin().AddReplica(ctx, id, c.joiner(id)))
		c.openNodes(id)
		c.remove(ctx, id, old)
		c.awaitFailure(old)
		c.closeNodes(old)
		delete(c.options, old)
		c.awaitMember(id, id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	c.closeNodes(4, 5, 6)
	places := c.movedAll()
	o := c.options[4]
	o.Join, o.Members = false, map[uint64]string{4: places[4], 5: places[5], 6: places[6]}
	_, err := Open(o)
	require.ErrorIs(t, err, ErrMembers)
	require.ErrorContains(t, err, "addresses of others in Contacts")
	for id, next := range map[uint64]uint64{4: 5, 5: 6, 6: 4} {
		o := c.options[id]
		o.Contacts = map[uint64]string{next: places[next], 1: freeAddresses(t, 1)[0]} // and of one that is gone for good
		c.options[id] = o
	}
	c.startAll(shuffled(t, []uint64{4, 5, 6}))
	for _, id := range c.ids() {
		for other, addr := range places {
			c.awaitMember(id, other, "it is known where it is", func(m *raft.Member) bool { return m.Address == addr })
		}
	}
}

// Contacts found nothing: a first start needs more than them, and with an empty directory a
// initial member of then hears by them that the cluster goes on without it.
func TestContactsBootstrapNothing(t *testing.T) {
	c := newClusterAt(t, freeAddresses(t, 3), brisk)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	o := c.options[3]
	o.Members, o.Dir, o.Contacts = nil, t.TempDir(), map[uint64]string{1: c.options[1].Address}
	_, err := Open(o)
	require.ErrorIs(t, err, ErrOptions)
	require.ErrorContains(t, err, "its first start needs Members, or Join")

	c.remove(ctx, 1, 3)
	c.closeNodes(3)
	eventually(t, "it is noted", func() bool { return bookOf(c.node(1)).Removed(3) })
	o.Members = make(map[uint64]string)
	for i, addr := range freeAddresses(t, 3) { // of a time that is over
		o.Members[uint64(i+1)] = addr
	}
	o.Address = o.Members[3]
	require.ErrorIs(t, startError(ctx, o), ErrRemoved)

	// One that joins finds the cluster by them before anyone was told where it is.
	joins := c.options[1]
	joins.ReplicaID, joins.Address, joins.Dir = 7, freeAddresses(t, 1)[0], t.TempDir()
	joins.Members, joins.Join, joins.Contacts = nil, true, map[uint64]string{2: c.options[2].Address}
	c.options[7] = joins
	n, err := Open(joins)
	require.NoError(t, err)
	c.nodes[7] = n
	eventually(t, "it is heard", func() bool { return bookOf(c.node(2)).Heard(7) })
	require.NoError(t, c.node(2).Admin().AddReplica(ctx, 7, joins.Address))
	require.NoError(t, c.node(7).Ready(ctx))
	goesOn(t, c.nodes)
}
