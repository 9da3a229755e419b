package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// pairedIn returns the storages that the log names, as a node has applied it in all its groups.
func pairedIn(n *Node) map[uint64][16]byte {
	var all map[uint64][16]byte
	for group := range XOptions(n).Groups {
		XView(n, group, func(state lockfsm.View) {
			own := state.Storages()
			if all == nil {
				all = own
			}
			maps.DeleteFunc(all, func(id uint64, s [16]byte) bool { return own[id] != s })
		})
	}
	return all
}

func bookOf(n *Node) *peer.Book { return XHost(n).(*replica.Replica).Book() }

// awaitPairs waits until the log names the storages of replicas, as a node sees it.
func (c *cluster) awaitPairs(n *Node, replicas ...uint64) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("pairs of %v", replicas), func() bool {
		paired := pairedIn(n)
		for _, id := range replicas {
			if _, ok := paired[id]; !ok {
				return false
			}
		}
		return true
	})
}

// knows has the cluster told where replica 5 is, by tell, until a replica knows it: on a busy machine some
// miss a greeting, or do not answer it in time.
func (c *cluster) knows(id uint64, addr string, tell func() error) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("%d knows of 5", id), func() bool {
		if err := tell(); !errors.Is(err, ErrMajority) {
			require.NoError(c.t, err)
		}
		return bookOf(c.node(id)).Address(5) == addr
	})
}

// twin is a process under the id 5: it joins, at an address, and reaches all but some.
func (c *cluster) twin(dir, addr string, without ...uint64) Options {
	o := c.options[1]
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = 5, addr, nil, true, dir
	XSetFaults(&o, twinFaults(without...))
	return o
}

// twinFaults are those of a network in which replica 5 reaches all but some.
func twinFaults(without ...uint64) *peer.Faults {
	faults := peer.NewFaults(1)
	for _, id := range without {
		faults.Cut(5, id)
	}
	return faults
}

func (c *cluster) start(o Options) *Node {
	c.t.Helper()
	n, err := Open(o)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { require.NoError(c.t, n.Close()) })
	return n
}

// refused waits until a node has failed since another storage has its id.
func (c *cluster) refused(n *Node) {
	c.t.Helper()
	eventually(c.t, "the second storage is refused", func() bool { return n.Status().Err != nil })
	require.ErrorIs(c.t, n.Status().Err, ErrWiped)
	require.ErrorContains(c.t, n.Status().Err, "start it with Join, an empty directory and an id of its own")
}

func (c *cluster) votes(n *Node, id uint64) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("%d votes", id), func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
		defer cancel()
		for group := range XOptions(n).Groups {
			m, err := XEngine(n, group).Membership(ctx)
			if err != nil || !m.Votes(id) {
				return false
			}
		}
		return true
	})
}

// leadAll has a replica to lead every group.
func (c *cluster) leadAll(ctx context.Context, to uint64) { c.lead(ctx, 3, to) }

// Two processes are started under one new id, kept apart by a partition: one reaches 1 alone,
// and the other 2, 3 and 4, who give it the vote. The log has one of them, so the other is
// counted by nobody: not by 1, who met it first, and learns what the log says only when it is
// back, from entries or from a snapshot, and not after 1 was restarted.
func TestTwoUnderOneID(t *testing.T) {
	for _, test := range []struct {
		groups   int
		snapshot bool
	}{{1, true}, {1, false}, {3, false}} {
		t.Run(fmt.Sprintf("groups=%d snapshot=%t", test.groups, test.snapshot), func(t *testing.T) {
			skipSlow(t)
			if test.snapshot {
				testTwoUnderOneID(t, test.groups, 90, snapshotEvery(30))
			} else {
				testTwoUnderOneID(t, test.groups, 3)
			}
		})
	}
}

func testTwoUnderOneID(t *testing.T, groups, missed int, change ...func(*Options)) {
	c := newClusterAt(t, freeAddresses(t, 4), append(change, brisk, func(o *Options) { o.Groups = groups })...)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	for _, id := range c.ids() {
		c.awaitPairs(c.node(id), 1, 2, 3, 4)
	}
	c.faults.SetMeetTime(500 * time.Millisecond)
	c.leadAll(ctx, 2)
	addrs := freeAddresses(t, 2)
	c.knows(1, addrs[0], func() error { return c.node(2).Admin().AddReplica(ctx, 5, addrs[0]) })

	// 1 is alone with B.
	alone := func() {
		for _, id := range []uint64{2, 3, 4} {
			c.faults.Cut(1, id)
		}
	}
	others := func() {
		for _, id := range []uint64{2, 3, 4} {
			c.faults.Cut(5, id)
		}
	}
	alone()
	others()
	c.awaitNoQuorum(1) // it may have won an election meanwhile, and would send B the log
	dirA, dirB := t.TempDir(), t.TempDir()
	b, err := Open(c.twin(dirB, addrs[0], 2, 3, 4))
	require.NoError(t, err)
	eventually(t, "1 has met B", func() bool { return bookOf(c.node(1)).Seen()[5] == XStorage(b) })
	require.Empty(t, pairedIn(b), "it was told nothing")
	require.NoError(t, b.Close())

	// 2, 3 and 4 give A the vote. 1 is stopped while the links change, or it might tell them of B.
	c.faults.Pause(1)
	c.faults.Join()
	alone()
	c.faults.Cut(1, 5)
	c.faults.Resume(1)
	a := c.start(c.twin(dirA, addrs[0], 1))
	c.votes(a, 5)
	c.awaitPairs(c.node(2), 5)
	require.Equal(t, XStorage(a), pairedIn(c.node(2))[5])
	held, err := a.Acquire(ctx, "job")
	require.NoError(t, err)
	for range missed {
		again, err := c.node(2).Acquire(ctx, "busy")
		require.NoError(t, err)
		require.NoError(t, again.Release(ctx))
	}
	require.NoError(t, a.Close())
	require.ErrorIs(t, held.Err(), ErrLost)

	// B again, and A at another address, as 1 comes back.
	c.faults.Pause(1)
	c.faults.Join()
	alone()
	others()
	c.faults.Resume(1)
	b = c.start(c.twin(dirB, addrs[0], 2, 3, 4))
	eventually(t, "1 has met B again", func() bool { return bookOf(b).Heard(1) })
	again, faultsOfA := c.twin(dirA, addrs[1]), twinFaults(1)
	XSetFaults(&again, faultsOfA)
	c.faults.Join()
	a = c.start(again)
	c.awaitPairs(c.node(1), 5)
	require.Equal(t, XStorage(a), pairedIn(c.node(1))[5])
	c.refused(b)
	require.Empty(t, pairedIn(b))

	// 1 is told where A is, and not where B is, and knows that after a restart too.
	faultsOfA.Join()
	for range 2 {
		eventually(t, "1 has met A", func() bool { return bookOf(c.node(1)).Seen()[5] == XStorage(a) })
		eventually(t, "1 knows where A is", func() bool { return bookOf(c.node(1)).Address(5) == addrs[1] })
		c.closeNodes(1)
		c.openNodes(1)
		require.True(t, bookOf(c.node(1)).Owns(5, XStorage(a)))
		require.False(t, bookOf(c.node(1)).Owns(5, XStorage(b)))
	}
	require.NoError(t, a.Ready(ctx))

	// Were B counted by 1, each of the two sides had a majority.
	require.NoError(t, b.Close())
	if again, err := Open(c.twin(dirB, addrs[0], 2, 3, 4)); err != nil {
		require.ErrorIs(t, err, ErrWiped, "it was told of the pair, and knows by itself")
	} else {
		defer func() { require.NoError(t, again.Close()) }()
	}
	for _, pair := range [][2]uint64{{1, 3}, {1, 4}, {2, 3}, {2, 4}, {2, 5}} {
		c.faults.Cut(pair[0], pair[1])
	}
	faultsOfA.Cut(5, 1)
	faultsOfA.Cut(5, 2)
	_, err = c.node(3).Acquire(ctx, "right")
	require.NoError(t, err)
	c.awaitNoQuorum(1, 2)
	try := shortly(t, 4*c.options[1].ElectionTimeout)
	left := make(chan error, 2)
	for _, id := range []uint64{1, 2} {
		go func() {
			_, err := c.node(id).Acquire(try, "left")
			left <- err
		}()
	}
	for range 2 {
		require.ErrorIs(t, <-left, ErrNoQuorum)
	}
	require.Empty(t, pairedIn(b))
}

// The leader decides whom it meets first: here it is the one that only the leader can reach.
func TestTwoUnderOneIDTheOtherOrder(t *testing.T) {
	c := newClusterAt(t, freeAddresses(t, 4), brisk)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	c.awaitPairs(c.node(1), 1, 2, 3, 4)
	c.leadAll(ctx, 2)
	onlyTwoLeads := func() { // no other replica reaches a majority
		c.faults.Cut(1, 3)
		c.faults.Cut(1, 4)
		c.faults.Cut(3, 4)
	}
	onlyTwoLeads()
	eventually(t, "2 leads", func() bool { return c.leader() == 2 })
	addrs := freeAddresses(t, 2)
	c.knows(1, addrs[0], func() error { return c.node(2).Admin().AddReplica(ctx, 5, addrs[0]) })
	c.faults.Cut(2, 5)
	a, err := Open(c.twin(t.TempDir(), addrs[0], 2))
	require.NoError(t, err)
	for _, id := range []uint64{1, 3, 4} {
		eventually(t, "all but the leader have met A", func() bool { return bookOf(c.node(id)).Seen()[5] == XStorage(a) })
	}
	require.NoError(t, a.Close())
	c.faults.Join()
	onlyTwoLeads()
	for _, id := range []uint64{1, 3, 4} {
		c.faults.Cut(id, 5)
	}
	b := c.start(c.twin(t.TempDir(), addrs[0], 1, 3, 4))
	for _, id := range []uint64{1, 2, 3, 4} {
		c.awaitPairs(c.node(id), 5)
		require.Equal(t, XStorage(b), pairedIn(c.node(id))[5])
		eventually(t, "A is disowned", func() bool { return !bookOf(c.node(id)).Owns(5, XStorage(a)) })
	}
	require.NoError(t, b.Close())
	c.faults.Join()
	again, err := Open(c.twin(XOptions(a).Dir, addrs[0]))
	require.NoError(t, err)
	c.refused(again)
	require.NoError(t, again.Close())
}

// While a member speaks no more than the former level, the log names nobody, and replicas
// are given a vote as before.
func TestNoPairsAtTheFormerLevel(t *testing.T) {
	skipSlow(t)
	c := newClusterAt(t, freeAddresses(t, 3), brisk, func(o *Options) {
		if o.ReplicaID == 3 {
			lab.Tune(o, XPairLevel-1, 0)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	addr := freeAddresses(t, 1)[0]
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 5, addr))
	o := c.twin(t.TempDir(), addr)
	a := c.start(o)
	c.votes(a, 5)
	require.Empty(t, pairedIn(a))
	require.Less(t, c.node(1).Status().Level, XPairLevel)

	// Once the last one is upgraded, the log names everybody, who has a vote too.
	o3 := c.options[3]
	lab.Tune(&o3, wire.Version, 0)
	c.options[3] = o3
	c.closeNodes(3)
	c.openNodes(3)
	c.awaitPairs(a, 1, 2, 3, 5)
	require.Equal(t, XStorage(a), pairedIn(a)[5])
}

// While the log names nobody, two processes under one new id take no part, and a replacement
// that waits for one of them says why, as Status does.
func TestDisputeIsNamedToWhoWaits(t *testing.T) {
	skipSlow(t)
	c := newClusterAt(t, freeAddresses(t, 4), brisk, func(o *Options) { lab.Tune(o, XPairLevel-1, 0) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	c.closeNodes(4)
	c.awaitDead(1, 4)
	addr := freeAddresses(t, 1)[0]
	replace := func(ctx context.Context, reached func()) error {
		return c.node(1).Admin().ReplaceReplica(ctx, Replacement{Dead: 4, ID: 5, Address: addr, OnStep: func(s Step) {
			if s == StepAdded {
				reached()
			}
		}})
	}
	c.knows(2, addr, func() error {
		try, added := context.WithCancel(ctx)
		if err := replace(try, added); !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})

	// 1 meets one of them, and 2 the other: neither is welcome to most voters. All others are stopped
	// meanwhile, or 2 might hear of the first one before it meets the second.
	twin := func(meets uint64) [16]byte {
		without := slices.DeleteFunc(c.ids(), func(id uint64) bool { return id == meets })
		for _, id := range without {
			c.faults.Pause(id)
		}
		c.faults.Resume(meets)
		o := c.twin(t.TempDir(), addr, without...)
		lab.Tune(&o, XPairLevel-1, 0)
		n, err := Open(o)
		require.NoError(t, err)
		eventually(t, "it was met", func() bool { return bookOf(c.node(meets)).Seen()[5] == XStorage(n) })
		require.NoError(t, n.Close())
		return XStorage(n)
	}
	a, b := twin(1), twin(2)
	for _, id := range c.ids() {
		c.faults.Resume(id)
	}
	c.closeNodes(2) // it greets the others anew
	c.openNodes(2)
	for _, id := range []uint64{1, 2} {
		eventually(t, "the dispute is known", func() bool { return bookOf(c.node(id)).Disputed(5) })
		require.ErrorContains(t, c.node(id).Status().Unreachable[5], "two processes run under replica id 5")
	}
	var err error
	eventually(t, "the call says what it waits for", func() bool { // and not that a majority was slow to answer
		try, done := context.WithTimeout(ctx, 4*c.options[1].ElectionTimeout)
		defer done()
		err = replace(try, func() {})
		return errors.Is(err, ErrUnfinished)
	})
	require.ErrorContains(t, err, "two processes run under replica id 5")
	require.ErrorContains(t, err, fmt.Sprintf("%x", a))
	require.ErrorContains(t, err, fmt.Sprintf("%x", b))
}

// A slowBook is a host whose record of the peers may be under way to a disk that takes its time.
type slowBook struct {
	raft.Host
	writes *atomic.Bool // once more
}

func (h slowBook) Storages() (seen, paired map[uint64][16]byte) {
	if h.writes.Swap(false) {
		time.Sleep(2 * DefaultElectionTimeout / 3) // two syncs, each as slow as docs/design/engine.md allows
	}
	return h.Host.Storages()
}

// A leader looks at the leases also while its record of the peers is written.
func TestExpiryDoesNotWaitForTheBook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, nodes, writes := newSim(1, 3), make(map[uint64]*Node), new(atomic.Bool)
		for _, id := range s.IDs() {
			o, start := s.options(id), time.Now()
			lab.InstallEngine(&o, func(replica uint64, zone string, level byte, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity) {
				host, id := s.OpenReplica(replica, zone, level, m, ev)
				return slowBook{host, writes}, id
			}, func() time.Duration { return time.Since(start) + time.Hour })
			var err error
			nodes[id], err = Open(o)
			require.NoError(t, err)
			defer nodes[id].Close()
		}
		for _, n := range nodes {
			require.NoError(t, n.Ready(soon(t)))
		}
		leader, _ := XEngine(nodes[1], 0).Leader()
		holder := leader%3 + 1
		acquired(t, nodes[holder], "job")
		require.NoError(t, nodes[holder].Close(), "which tells nobody")
		ctx, cancel := context.WithTimeout(t.Context(), DefaultSessionTTL)
		defer cancel()
		elapse(DefaultSessionTTL / 2)
		writes.Store(true)
		_, err := nodes[leader].Acquire(ctx, "job")
		require.NoError(t, err, "the locks of a crashed holder are free within the TTL")
	})
}
