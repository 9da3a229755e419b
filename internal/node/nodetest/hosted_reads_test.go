package node_test

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func awaitOwnLink(t *testing.T, n *quorumlock.Node) {
	t.Helper()
	testenv.Eventually(t, "the instance is linked to its own replica", func() bool {
		s := n.Status()
		return !s.Client && s.Link == s.ReplicaID
	})
}

// withReadingFollower runs a test on three instances. reader follows, and reads at its own replica.
func withReadingFollower(t *testing.T, test func(t *testing.T, c *testcluster.Cluster, reader, leader *testcluster.Node)) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(3)).Up()
		leader, followers := c.Roles()
		awaitOwnLink(t, followers[0].Node)
		test(t, c, followers[0], leader)
	})
}

// A pulledWatch is a watch of the prefix "a/" that runs only while the test waits for an event.
type pulledWatch struct {
	t    *testing.T
	pull func() (quorumlock.Event, error, bool)
}

func pullWatch(t *testing.T, n *quorumlock.Node) pulledWatch {
	pull, stop := iter.Pull2(n.Watch(testenv.Within(t, time.Minute), "a/"))
	t.Cleanup(stop)
	return pulledWatch{t, pull}
}

func (w pulledWatch) next() quorumlock.Event {
	w.t.Helper()
	e, err, ok := w.pull()
	require.NoError(w.t, err)
	require.True(w.t, ok)
	return e
}

// skipTo reads on to the next event of a kind, and returns the names in the snapshots before it.
func (w pulledWatch) skipTo(kind quorumlock.EventKind) (names []string) {
	w.t.Helper()
	for e := w.next(); e.Kind != kind; e = w.next() {
		names = append(names, namesOf(e.Locks)...)
	}
	return names
}

func namesOf(locks []quorumlock.LockInfo) (names []string) {
	for _, l := range locks {
		names = append(names, l.Name)
	}
	return names
}

func listed(t *testing.T, n *quorumlock.Node) []quorumlock.LockInfo {
	t.Helper()
	locks, err := simtest.ListOf(n, testenv.Within(t, time.Minute), "a/")
	require.NoError(t, err)
	return locks
}

// A query would have read the whole snapshot before the first event arrived.
func TestVoterWatchesItsReplicaWithoutAQuery(t *testing.T) {
	withReadingFollower(t, func(t *testing.T, _ *testcluster.Cluster, reader, _ *testcluster.Node) {
		holds := []*quorumlock.Hold{reader.Hold("a/1"), reader.Hold("a/2")}
		w := pullWatch(t, reader.Node)
		require.Len(t, w.next().Locks, 1)
		for _, h := range holds {
			require.NoError(t, h.Release(testenv.Within(t, time.Minute)))
		}
		require.Empty(t, w.skipTo(quorumlock.EventSynced))
	})
}

func TestReadsWaitForAHostedReplicaThatLags(t *testing.T) {
	withReadingFollower(t, func(t *testing.T, _ *testcluster.Cluster, reader, leader *testcluster.Node) {
		reader.Host.SetRoundTrip(10 * time.Millisecond)
		leader.Hold("a/1")
		require.Equal(t, []string{"a/1"}, namesOf(listed(t, reader.Node)))
		leader.Hold("a/2")
		require.ElementsMatch(t, []string{"a/1", "a/2"}, pullWatch(t, reader.Node).skipTo(quorumlock.EventSynced))
		require.Equal(t, reader.ID(), reader.Status().Link, "both reads were at the hosted replica")
	})
}

func TestHostedListShowsTheEndOfAnAbandonedCall(t *testing.T) {
	withReadingFollower(t, func(t *testing.T, _ *testcluster.Cluster, reader, leader *testcluster.Node) {
		reader.Host.SetRoundTrip(10 * time.Millisecond)
		for _, name := range []string{"a/1", quorumlock.FastPrefix + "1"} {
			leader.Hold(name)
			ctx, cancel := context.WithCancel(t.Context())
			outcome := simtest.InBackground(func() (*quorumlock.Hold, error) { return reader.Acquire(ctx, name) })
			simtest.AwaitWaiters(t, reader.Node, name, 1)
			// These calls fill the window of batches. The withdrawal waits behind them, so a read could overtake it.
			var earlier sync.WaitGroup
			for i := range 32 {
				earlier.Go(func() { reader.Hold(fmt.Sprint("b/", name, i)) })
				synctest.Wait()
			}
			cancel()
			<-outcome
			locks, err := simtest.ListOf(reader.Node, testenv.Within(t, time.Minute), name)
			require.NoError(t, err)
			require.Empty(t, locks[0].Waiters, name)
			earlier.Wait()
		}
	})
}

func TestReadsOutliveTheHostedReplica(t *testing.T) {
	withReadingFollower(t, func(t *testing.T, c *testcluster.Cluster, reader, leader *testcluster.Node) {
		var held, names []string
		for i := range local.ListChunk + 1 {
			held = append(held, leader.Hold(fmt.Sprintf("a/%03d", i)).Name())
		}
		w := pullWatch(t, reader.Node)
		w.skipTo(quorumlock.EventSynced)
		ctx, removed := testenv.Within(t, time.Minute), reader.ID()
		for l, err := range reader.List(ctx, "a/") {
			require.NoError(t, err)
			if names = append(names, l.Name); len(names) == 1 {
				leader.Remove(ctx, removed)
				testenv.Eventually(t, "the instance has another replica", func() bool { return reader.ID() != 0 && reader.ID() != removed })
				c.AwaitHealthy(time.Minute)
				awaitOwnLink(t, reader.Node)
				held = append(held, leader.Hold("a/last").Name())
			}
		}
		require.Equal(t, held, names)
		w.skipTo(quorumlock.EventMissed)
		require.ElementsMatch(t, held, w.skipTo(quorumlock.EventSynced))
		leader.Hold("a/new")
		require.Equal(t, "a/new", w.next().Name)

		c.Kill(reader)
		_, err, _ := w.pull()
		require.ErrorIs(t, err, quorumlock.ErrClosed)
	})
}

// The replica goes on running, so only the end of the link can move the watch.
func TestWatchLeavesAHostedReplicaWhoseDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3})
		followers, err := c.Followers(t.Context())
		require.NoError(t, err)
		reader, other := c.Node(followers[0]), c.Node(followers[1])
		awaitOwnLink(t, reader)
		w, own := pullWatch(t, reader), reader.Status().ReplicaID
		w.skipTo(quorumlock.EventSynced)

		c.SlowDisk(followers[0], time.Hour)
		defer c.SlowDisk(followers[0], 0)
		simtest.Acquired(t, other, "a/1")
		simtest.Acquired(t, reader, "b")
		w.skipTo(quorumlock.EventMissed)
		require.Equal(t, []string{"a/1"}, w.skipTo(quorumlock.EventSynced))
		require.Equal(t, []string{"a/1"}, namesOf(listed(t, reader)))
		require.Equal(t, own, reader.Status().ReplicaID)
	})
}

// The only voter is suspended during a watch, for long enough that another cluster may have replaced it.
func TestPausedVoterReportsNoFurtherEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 1})
		n := c.Node(1)
		awaitOwnLink(t, n)
		simtest.Acquired(t, n, "a/1")
		w := pullWatch(t, n)
		require.Equal(t, quorumlock.EventSnapshot, w.next().Kind)
		c.MoveClock(1, time.Minute)
		require.Equal(t, quorumlock.EventMissed, w.next().Kind)
		w.skipTo(quorumlock.EventSynced)
	})
}
