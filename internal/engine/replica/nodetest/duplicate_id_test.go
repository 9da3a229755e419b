package replica_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func bookOf(n *quorumlock.Node) *peer.Store { return probe.Host(n).(*replica.Replica).PeerStore() }

// storageOf is the id of a replica's own storage.
func storageOf(n *quorumlock.Node) [16]byte {
	seen, _ := probe.Host(n).(*replica.Replica).DiskIDs()
	return seen[probe.Self(n).Replica]
}

// awaitPairs waits until the log names the storages of replicas, as a node sees it.
func awaitPairs(c *testcluster.Cluster, n *quorumlock.Node, replicas ...uint64) {
	c.T.Helper()
	testenv.Eventually(c.T, fmt.Sprintf("pairs of %v", replicas), func() bool {
		paired := simtest.PairedIn(n)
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
func knows(c *testcluster.Cluster, id uint64, addr string, tell func() error) {
	c.T.Helper()
	testenv.Eventually(c.T, fmt.Sprintf("%d knows of 5", id), func() bool {
		if err := tell(); !errors.Is(err, quorumlock.ErrMajority) {
			require.NoError(c.T, err)
		}
		return c.Replica(id).PeerStore().Address(5) == addr
	})
}

// twin is a process under the id 5: it joins, at an address, and reaches all but some.
func twin(c *testcluster.Cluster, dir, addr string, without ...uint64) quorumlock.Options {
	synctest.Wait() // a cut does not stop a dial in progress, which must fail before the twin listens
	o := c.Replica(1).Options
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = 5, addr, nil, true, dir
	probe.SetFaults(&o, twinFaults(without...))
	return o
}

// twinFaults are those of a network in which replica 5 reaches all but some.
func twinFaults(without ...uint64) *lab.PeerFaults {
	faults := lab.NewPeerFaults(1)
	for _, id := range without {
		faults.Cut(5, id)
	}
	return faults
}

func start(c *testcluster.Cluster, o quorumlock.Options) *quorumlock.Node {
	c.T.Helper()
	n, err := c.Open(o)
	require.NoError(c.T, err)
	return n
}

// refused waits until a node has failed since another storage has its id.
func refused(c *testcluster.Cluster, n *quorumlock.Node) {
	c.T.Helper()
	testenv.Eventually(c.T, "the second storage is refused", func() bool { return n.Status().Err != nil })
	require.ErrorIs(c.T, n.Status().Err, quorumlock.ErrWiped)
	require.ErrorContains(c.T, n.Status().Err, "start it with Join, an empty directory and an id of its own")
}

func votes(c *testcluster.Cluster, n *quorumlock.Node, id uint64) {
	c.T.Helper()
	testenv.Eventually(c.T, fmt.Sprintf("%d votes", id), func() bool {
		ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
		defer cancel()
		for group := range probe.Options(n).Groups {
			m, err := probe.Engine(n, group).Membership(ctx)
			if err != nil || !m.IsVoter(id) {
				return false
			}
		}
		return true
	})
}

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
			testenv.SkipSlow(t)
			synctest.Test(t, func(t *testing.T) {
				if test.snapshot {
					testTwoUnderOneID(t, test.groups, 90, testcluster.SnapshotEvery(30))
				} else {
					testTwoUnderOneID(t, test.groups, 3)
				}
			})
		})
	}
}

func testTwoUnderOneID(t *testing.T, groups, missed int, change ...func(*quorumlock.Options)) {
	c := testcluster.New(t, testcluster.Members(4), append(change, simtest.Brisk, func(o *quorumlock.Options) { o.Groups = groups })...).Up()
	ctx := testenv.Within(t, 2*testenv.Patience)
	for _, id := range c.IDs() {
		awaitPairs(c, c.Replica(id).Node, 1, 2, 3, 4)
	}
	c.Faults.SetAnnounceTime(500 * time.Millisecond)
	c.Replica(3).Transfer(ctx, 2)
	addrs := []string{c.NewAddress(), c.NewAddress()}
	knows(c, 1, addrs[0], func() error { return c.Replica(2).Admin().AddReplica(ctx, 5, addrs[0]) })

	// 1 is alone with B.
	alone := func() {
		for _, id := range []uint64{2, 3, 4} {
			c.Faults.Cut(1, id)
		}
	}
	others := func() {
		for _, id := range []uint64{2, 3, 4} {
			c.Faults.Cut(5, id)
		}
	}
	alone()
	others()
	c.AwaitNoQuorum(1) // it may have won an election meanwhile, and would send B the log
	dirA, dirB := c.NewDir(), c.NewDir()
	b, err := c.Open(twin(c, dirB, addrs[0], 2, 3, 4))
	require.NoError(t, err)
	testenv.Eventually(t, "1 has met B", func() bool { return c.Replica(1).PeerStore().SeenDisks()[5] == storageOf(b) })
	require.Empty(t, simtest.PairedIn(b), "it was told nothing")
	require.NoError(t, b.Close())

	// 2, 3 and 4 give A the vote. 1 is stopped while the links change, or it might tell them of B.
	c.Faults.Pause(1)
	c.Faults.Reconnect()
	alone()
	c.Faults.Cut(1, 5)
	c.Faults.Resume(1)
	a := start(c, twin(c, dirA, addrs[0], 1))
	votes(c, a, 5)
	awaitPairs(c, c.Replica(2).Node, 5)
	require.Equal(t, storageOf(a), simtest.PairedIn(c.Replica(2).Node)[5])
	held, err := a.Acquire(ctx, "job")
	require.NoError(t, err)
	for range missed {
		again, err := c.Replica(2).Acquire(ctx, "busy")
		require.NoError(t, err)
		require.NoError(t, again.Release(ctx))
	}
	require.NoError(t, a.Close())
	require.ErrorIs(t, held.Err(), quorumlock.ErrLost)

	// B again, and A at another address, as 1 comes back.
	c.Faults.Pause(1)
	c.Faults.Reconnect()
	alone()
	others()
	c.Faults.Resume(1)
	b = start(c, twin(c, dirB, addrs[0], 2, 3, 4))
	testenv.Eventually(t, "1 has met B again", func() bool { return bookOf(b).EverConnected(1) })
	again, faultsOfA := twin(c, dirA, addrs[1]), twinFaults(1)
	probe.SetFaults(&again, faultsOfA)
	c.Faults.Reconnect()
	a = start(c, again)
	awaitPairs(c, c.Replica(1).Node, 5)
	require.Equal(t, storageOf(a), simtest.PairedIn(c.Replica(1).Node)[5])
	refused(c, b)
	require.Empty(t, simtest.PairedIn(b))

	// 1 is told where A is, and not where B is, and knows that after a restart too.
	faultsOfA.Reconnect()
	for range 2 {
		testenv.Eventually(t, "1 has met A", func() bool { return c.Replica(1).PeerStore().SeenDisks()[5] == storageOf(a) })
		testenv.Eventually(t, "1 knows where A is", func() bool { return c.Replica(1).PeerStore().Address(5) == addrs[1] })
		c.StopReplicas(1)
		c.StartReplicas(1)
		require.True(t, c.Replica(1).PeerStore().AllowsDisk(5, storageOf(a)))
		require.False(t, c.Replica(1).PeerStore().AllowsDisk(5, storageOf(b)))
	}
	require.NoError(t, a.Ready(ctx))

	// Were B counted by 1, each of the two sides had a majority.
	require.NoError(t, b.Close())
	if _, err := c.Open(twin(c, dirB, addrs[0], 2, 3, 4)); err != nil {
		require.ErrorIs(t, err, quorumlock.ErrWiped, "it was told of the pair, and knows by itself")
	}
	for _, pair := range [][2]uint64{{1, 3}, {1, 4}, {2, 3}, {2, 4}, {2, 5}} {
		c.Faults.Cut(pair[0], pair[1])
	}
	faultsOfA.Cut(5, 1)
	faultsOfA.Cut(5, 2)
	_, err = c.Replica(3).Acquire(ctx, "right")
	require.NoError(t, err)
	c.AwaitNoQuorum(1, 2)
	try := testenv.Shortly(t, 4*c.Replica(1).Options.ElectionTimeout)
	left := make(chan error, 2)
	for _, id := range []uint64{1, 2} {
		go func() {
			_, err := c.Replica(id).Acquire(try, "left")
			left <- err
		}()
	}
	for range 2 {
		require.ErrorIs(t, <-left, quorumlock.ErrNoQuorum)
	}
	require.Empty(t, simtest.PairedIn(b))
}

// The leader decides whom it meets first: here it is the one that only the leader can reach.
func TestTwoUnderOneIDTheOtherOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(4), simtest.Brisk).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		awaitPairs(c, c.Replica(1).Node, 1, 2, 3, 4)
		c.Replica(3).Transfer(ctx, 2)
		onlyTwoLeads := func() { // no other replica reaches a majority
			c.Faults.Cut(1, 3)
			c.Faults.Cut(1, 4)
			c.Faults.Cut(3, 4)
		}
		onlyTwoLeads()
		testenv.Eventually(t, "2 leads", func() bool { return c.LeaderID() == 2 })
		// Proposals and reports of delays share a link to the leader. If that were opened later, its greeting would tell of A.
		for _, id := range []uint64{1, 3, 4} {
			h, err := c.Replica(id).Acquire(ctx, "job")
			require.NoError(t, err)
			require.NoError(t, h.Release(ctx))
		}
		addrs := []string{c.NewAddress(), c.NewAddress()}
		knows(c, 1, addrs[0], func() error { return c.Replica(2).Admin().AddReplica(ctx, 5, addrs[0]) })
		c.Faults.Cut(2, 5)
		a, err := c.Open(twin(c, c.NewDir(), addrs[0], 2))
		require.NoError(t, err)
		for _, id := range []uint64{1, 3, 4} {
			testenv.Eventually(t, "all but the leader have met A", func() bool { return c.Replica(id).PeerStore().SeenDisks()[5] == storageOf(a) })
		}
		require.NoError(t, a.Close())
		c.Faults.Reconnect()
		onlyTwoLeads()
		for _, id := range []uint64{1, 3, 4} {
			c.Faults.Cut(id, 5)
		}
		b := start(c, twin(c, c.NewDir(), addrs[0], 1, 3, 4))
		for _, id := range []uint64{1, 2, 3, 4} {
			awaitPairs(c, c.Replica(id).Node, 5)
			require.Equal(t, storageOf(b), simtest.PairedIn(c.Replica(id).Node)[5])
			testenv.Eventually(t, "A is disowned", func() bool { return !c.Replica(id).PeerStore().AllowsDisk(5, storageOf(a)) })
		}
		require.NoError(t, b.Close())
		c.Faults.Reconnect()
		again, err := c.Open(twin(c, probe.Options(a).Dir, addrs[0]))
		if err != nil { // the refusal came before Open returned
			require.ErrorIs(t, err, quorumlock.ErrWiped)
			return
		}
		refused(c, again)
		require.NoError(t, again.Close())
	})
}

// levelWithoutBindings is the feature level of a release whose log names no disk.
const levelWithoutBindings = 3

// While the log names nobody, two processes under one new id take no part, and a replacement
// that waits for one of them says why, as Status does.
func TestDisputeIsNamedToWhoWaits(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(4), simtest.Brisk, func(o *quorumlock.Options) { probe.Tune(o, levelWithoutBindings, 0) }).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		c.StopReplicas(4)
		c.Replica(1).AwaitDead(4)
		addr := c.NewAddress()
		replace := func(ctx context.Context, reached func()) error {
			return c.Replica(1).Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 4, ID: 5, Address: addr, OnStep: func(s quorumlock.Step) {
				if s == quorumlock.StepAdded {
					reached()
				}
			}})
		}
		knows(c, 2, addr, func() error {
			try, added := context.WithCancel(ctx)
			if err := replace(try, added); !errors.Is(err, context.Canceled) {
				return err
			}
			return nil
		})

		// 1 meets one of them, and 2 the other: neither is welcome to most voters. All others are stopped
		// meanwhile, or 2 might hear of the first one before it meets the second.
		twin := func(meets uint64) [16]byte {
			without := slices.DeleteFunc(c.IDs(), func(id uint64) bool { return id == meets })
			for _, id := range without {
				c.Faults.Pause(id)
			}
			c.Faults.Resume(meets)
			o := twin(c, c.NewDir(), addr, without...)
			probe.Tune(&o, levelWithoutBindings, 0)
			n, err := c.Open(o)
			require.NoError(t, err)
			testenv.Eventually(t, "it was met", func() bool { return c.Replica(meets).PeerStore().SeenDisks()[5] == storageOf(n) })
			require.NoError(t, n.Close())
			return storageOf(n)
		}
		c.StopReplicas(2) // a pause would spare a greeting that is under way
		a := twin(1)
		c.Faults.Pause(1)
		c.Replica(2).Start()
		b := twin(2)
		for _, id := range c.IDs() {
			c.Faults.Resume(id)
		}
		c.StopReplicas(2) // it greets the others anew
		c.StartReplicas(2)
		for _, id := range []uint64{1, 2} {
			testenv.Eventually(t, "the dispute is known", func() bool { return c.Replica(id).PeerStore().HasConflict(5) })
			require.ErrorContains(t, c.Replica(id).Status().Unreachable[5], "two processes run under replica id 5")
		}
		var err error
		testenv.Eventually(t, "the call says what it waits for", func() bool { // and not that a majority was slow to answer
			try, done := context.WithTimeout(ctx, 4*c.Replica(1).Options.ElectionTimeout)
			defer done()
			err = replace(try, func() {})
			return errors.Is(err, quorumlock.ErrUnfinished)
		})
		require.ErrorContains(t, err, "two processes run under replica id 5")
		require.ErrorContains(t, err, fmt.Sprintf("%x", a))
		require.ErrorContains(t, err, fmt.Sprintf("%x", b))
	})
}
