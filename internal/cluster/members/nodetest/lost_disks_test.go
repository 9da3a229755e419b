package members_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// newPeers creates five replicas with Options.Peers, in the order of the sorted list.
func newPeers(t *testing.T, changes ...func(*quorumlock.Options)) *testcluster.Cluster {
	return testcluster.New(t, testcluster.Peers(5), append([]func(*quorumlock.Options){keepSessions}, changes...)...)
}

func keepSessions(o *quorumlock.Options) { o.SessionTTL = testcluster.SessionTTL }

func wipe(nodes ...*testcluster.Node) {
	for _, n := range nodes {
		n.Wipe()
	}
}

// nextToken takes and releases a lock, and checks that its token has grown.
func nextToken(t *testing.T, n *testcluster.Node, last *fencing.Token) {
	t.Helper()
	require.NoError(t, n.Do(testenv.Within(t, testenv.Patience), "counter", func(_ context.Context, token fencing.Token) error {
		require.Greater(t, token, *last)
		*last = token
		return nil
	}))
}

func TestLostDisksHeal(t *testing.T) {
	for name, test := range map[string]struct {
		lost   int
		change func(*quorumlock.Options)
	}{
		"one":             {1, func(*quorumlock.Options) {}},
		"two":             {2, func(*quorumlock.Options) {}},
		"two with groups": {2, func(o *quorumlock.Options) { o.Groups = 3 }},
		"from a snapshot": {1, testcluster.SnapshotEvery(10)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testLostDisksHeal(t, newPeers(t, test.change), test.lost) })
		})
	}
	t.Run("two with TLS on real sockets", func(t *testing.T) {
		testenv.SkipRealTime(t)
		c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Peers(5), keepSessions, testcluster.TLSByHost(t, testcluster.NewCA(t, "replicas")))
		slices.SortFunc(c.Nodes, func(a, b *testcluster.Node) int { return hostport.Compare(a.Address, b.Address) })
		testLostDisksHeal(t, c, 2)
	})
}

func testLostDisksHeal(t *testing.T, c *testcluster.Cluster, disks int) {
	ctx, lost := testenv.Within(t, testenv.Patience), []*testcluster.Node{c.Nodes[1], c.Nodes[3]}[:disks]
	c.Start(c.Nodes...)
	require.Equal(t, []uint64{1, 2, 3, 4, 5}, c.AwaitHealed(), "initial ids follow the sorted list")
	held, err := c.Nodes[0].Acquire(ctx, "held")
	require.NoError(t, err)
	var token fencing.Token
	for range 20 {
		nextToken(t, c.Nodes[0], &token)
	}

	wipe(lost...)
	c.Start(lost...)
	for _, n := range lost {
		nextToken(t, n, &token) // a call waits for the id
		require.NoError(t, n.Ready(ctx))
		s := n.Status()
		require.Greater(t, s.ReplicaID, uint64(5))
		require.Contains(t, s.Voters, s.ReplicaID, "it is ready, and does not vote")
	}
	ids := c.AwaitHealed()
	require.NoError(t, held.Err())
	_, err = lost[0].TryAcquire(ctx, "held")
	require.ErrorIs(t, err, quorumlock.ErrHeld)

	c.Stop(lost...)
	c.Start(lost...)
	require.Equal(t, ids, c.AwaitHealed(), "a restart keeps the id")
}

func TestHealingIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.Lines
		c := newPeers(t, func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }).Up()
		c.Nodes[0].Stats()
		c.Nodes[1].Wipe()
		c.Nodes[1].Start()
		c.AwaitHealed()
		want := []string{"6 added", "2 removed", "6 has vote"}
		for _, i := range []int{0, 1} {
			testenv.Eventually(t, "all changes are seen", func() bool { return len(c.Nodes[i].Status().MemberChanges) == len(want) })
			for j, change := range c.Nodes[i].Status().MemberChanges {
				require.Equal(t, want[j], fmt.Sprint(change.Replica, " ", change.Step))
				require.Equal(t, c.Nodes[1].Address, change.Address)
			}
		}
		require.Equal(t, map[quorumlock.Step]uint64{quorumlock.StepAdded: 1, quorumlock.StepRemoved: 1, quorumlock.StepVotes: 1}, c.Nodes[0].Stats().MemberChanges)
		for _, line := range []string{"joining under a new id", "healed", "members changed"} {
			testenv.Eventually(t, line, func() bool { return log.Has(line, "replica=6") })
		}
	})
}

// All five must answer, so that a majority of empty disks cannot found a cluster beside the survivors of another.
func TestListedBootstrapNeedsAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t)
		c.Start(c.Nodes[:4]...)
		c.Nodes[0].AwaitSummary(quorumlock.HealthStarting, "needs all 5 addresses: "+c.Nodes[4].Address+": ")
		require.Zero(t, c.Nodes[0].Status().ReplicaID)
		err := c.Nodes[0].Ready(testenv.Shortly(t, 10*time.Millisecond))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "needs all 5 addresses")

		c.Nodes[4].Options.Groups = 2
		c.Nodes[4].Start()
		c.Nodes[0].AwaitSummary(quorumlock.HealthStarting, "its Groups are 2, not 1")
		require.NoError(t, c.Nodes[4].Shutdown(testenv.Within(t, testenv.Patience)))
		c.Nodes[4].Options.Groups = 1
		c.Nodes[4].Start()
		c.AwaitHealed()
	})
}

func TestThreeLostDisksNeedAnOperator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newPeers(t, func(o *quorumlock.Options) { o.ElectionTimeout, o.SessionTTL = 300*time.Millisecond, 2*time.Second }).Up(), testenv.Within(t, testenv.Patience)
		claimed, err := c.Nodes[4].ClaimTick(ctx, "job", 7)
		require.True(t, claimed, err)
		wipe(c.Nodes[:3]...)
		c.Start(c.Nodes[:3]...)
		survivor, err := filepath.EvalSymlinks(c.Nodes[4].Options.Dir)
		require.NoError(t, err)
		for _, i := range []int{0, 1, 2, 4} {
			summary := c.Nodes[i].AwaitSummary(quorumlock.HealthNoMajority, filepath.Base(survivor))
			require.Contains(t, summary, "quorumlock backup -dir ")
			require.False(t, c.Nodes[i].Status().Ready)
		}

		// Those that have heard of the cluster found no other, even when its last disks are gone too.
		wipe(c.Nodes[3:5]...)
		c.Stop(c.Nodes[:3]...)
		c.Start(c.Nodes...)
		for i := range c.Nodes {
			c.Nodes[i].AwaitSummary(quorumlock.HealthNoMajority, "take your latest backup")
			require.Zero(t, c.Nodes[i].Status().ReplicaID)
		}

		c.Stop(c.Nodes...)
		file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
		require.NoError(t, err)
		require.NoError(t, backup.WriteDirectory(survivor, file))
		require.NoError(t, file.Close())
		for i := range c.Nodes {
			c.Nodes[i].Options.Cluster, c.Nodes[i].Options.Restore = "restored", file.Name()
		}
		c.Start(c.Nodes...)
		c.AwaitHealed()

		require.NoError(t, os.Remove(file.Name())) // one that heals needs no backup, although the option stays
		c.Nodes[0].Wipe()
		c.Nodes[0].Start()
		c.AwaitHealed()
		c.Nodes[0].Stop()
		c.Nodes[0].Start()
		claimed, err = c.Nodes[0].ClaimTick(ctx, "job", 7)
		require.NoError(t, err)
		require.False(t, claimed)
	})
}

// A disk of the former cluster has the name and an id of the new one, and must not get its replicas refused.
func TestDiskOfFormerClusterIsHarmless(t *testing.T) {
	t.Run("from Peers", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { testDiskOfFormerCluster(t, false) })
	})
	t.Run("from Members", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { testDiskOfFormerCluster(t, true) })
	})
}

func testDiskOfFormerCluster(t *testing.T, numbered bool) {
	c := newPeers(t)
	if numbered {
		useMembers(c, 1, 2, 3, 4, 5)
	}
	c.Start(c.Nodes...)
	c.AwaitHealed()
	testenv.Eventually(t, "the disk that comes back has the pairs", func() bool {
		_, paired := probe.Host(c.Nodes[2].Node).DiskIDs()
		return len(paired) == 5
	})
	var token fencing.Token
	nextToken(t, c.Nodes[0], &token)
	former := c.Nodes[2].Options.Dir
	c.Each(usePeers)
	wipe(c.Nodes...)
	c.Start(c.Nodes...)
	c.AwaitHealed()
	nextToken(t, c.Nodes[0], &token)

	c.Nodes[2].Stop()
	present := c.Nodes[2].Options.Dir
	c.Nodes[2].Options.Dir = former
	c.Nodes[2].Start()
	c.Nodes[2].AwaitSummary(quorumlock.HealthNoMajority, "bootstrapped separately")
	c.Nodes[0].AwaitSummary(quorumlock.HealthDegraded, "bootstrapped separately")
	c.Nodes[2].Stop()
	c.Nodes[2].Options.Dir = present
	c.Nodes[2].Start()
	require.Equal(t, []uint64{1, 2, 3, 4, 5}, c.AwaitHealed())
}

func TestReplacedDiskIsRefusedAndKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t).Up()
		old := c.Nodes[1].Options.Dir
		c.Nodes[1].Wipe()
		c.Nodes[1].Start()
		c.AwaitHealed()
		c.Nodes[1].Stop()
		c.Nodes[1].Options.Dir = old
		c.Nodes[1].Start()
		err := c.Nodes[1].Ready(testenv.Within(t, testenv.Patience))
		require.ErrorIs(t, err, quorumlock.ErrRemoved)
		require.ErrorContains(t, err, "and restart")
		c.Nodes[1].Stop()
		info, err := datadir.Inspect(old)
		require.NoError(t, err)
		require.Equal(t, uint64(2), info.Replica)
	})
}

func TestListedReplicasSwapAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t).Up()
		c.Stop(c.Nodes...)
		first := c.Nodes[0].Options.Dir
		for i := range 4 {
			c.Nodes[i].Options.Dir = c.Nodes[i+1].Options.Dir
		}
		c.Nodes[4].Options.Dir = first
		c.Start(c.Nodes...)
		require.Equal(t, []uint64{2, 3, 4, 5, 1}, c.AwaitHealed())

		// Replica 2 moves to the address of 3, whose disk is lost. No member has the newcomer's address.
		c.Stop(c.Nodes[:2]...)
		c.Nodes[1].Options.Dir = c.Nodes[0].Options.Dir
		c.Nodes[1].Start()
		for _, n := range c.Nodes[1:] {
			testcluster.AwaitReady(t, n.Node)
			testenv.Eventually(t, "the move is known", func() bool { return n.Status().Voters[2] == c.Nodes[1].Address })
		}
		c.Nodes[0].Wipe()
		c.Nodes[0].Start()
		require.Equal(t, []uint64{6, 2, 4, 5, 1}, c.AwaitHealed())
	})
}

// useMembers gives the replicas ids and Members in place of Peers.
func useMembers(c *testcluster.Cluster, ids ...uint64) {
	initial := make(map[uint64]string)
	for i, id := range ids {
		o := &c.Nodes[i].Options
		o.ReplicaID, o.Peers, o.Members, initial[id] = id, nil, initial, o.Address
	}
}

// usePeers undoes useMembers.
func usePeers(n *testcluster.Node) {
	n.Options.ReplicaID, n.Options.Members, n.Options.Peers = 0, nil, testcluster.Addresses(n.Cluster.Nodes...)
}

// If all but one file of a directory is lost, that file does not start its id again on an empty log.
func TestDiscoveryFileAloneHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t).Up()
		old := c.Nodes[1].Options.Dir
		c.Nodes[1].Wipe()
		require.NoError(t, os.Rename(filepath.Join(old, "discovery.json"), filepath.Join(c.Nodes[1].Options.Dir, "discovery.json")))
		c.Nodes[1].Start()
		require.Equal(t, []uint64{1, 6, 3, 4, 5}, c.AwaitHealed())
	})
}

func TestExistingClusterTurnsHealingOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t)
		useMembers(c, 50, 40, 30, 20, 10)
		c.Start(c.Nodes...)
		before := c.AwaitHealed()
		c.Nodes[0].Wipe()
		usePeers(c.Nodes[0])
		c.Nodes[0].Start()
		c.Nodes[0].AwaitSummary(quorumlock.HealthStarting, "no member has Options.Peers")
		for _, n := range c.Nodes[1:] {
			n.Stop()
			usePeers(n)
			testcluster.AwaitReady(t, n.Start().Node)
		}
		require.Equal(t, append([]uint64{51}, before[1:]...), c.AwaitHealed())
	})
}

func TestHealingGivesNoZoneAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t)
		for i, zone := range []string{"a", "a", "b", "b", "c"} {
			c.Nodes[i].Options.Zone = zone
		}
		c.Start(c.Nodes...)
		c.AwaitHealed()
		c.Nodes[4].Wipe()
		c.Nodes[4].Options.Zone = "a"
		c.Nodes[4].Start()
		c.Nodes[4].AwaitSummary(quorumlock.HealthStarting, `losing zone "a" would lose quorum`)
		s := c.Nodes[4].Status()
		require.False(t, s.Ready)
		require.Contains(t, s.Voters, uint64(5))
		require.ErrorContains(t, c.Nodes[4].Ready(testenv.Shortly(t, 10*time.Millisecond)), "members remove 5")

		c.Nodes[4].Wipe()
		c.Nodes[4].Start()
		c.Nodes[4].AwaitSummary(quorumlock.HealthStarting, `losing zone "a" would lose quorum`)
		all, err := c.Nodes[0].Admin().Members(testenv.Within(t, testenv.Patience))
		require.NoError(t, err)
		require.Len(t, all, 6, "members that never got a vote pile up")

		c.Nodes[4].Wipe()
		c.Nodes[4].Options.Zone = "c"
		c.Nodes[4].Start()
		require.Equal(t, []uint64{1, 2, 3, 4, 8}, c.AwaitHealed())
	})
}

func TestAnotherListIsNotAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPeers(t).Up()
		c.Nodes[4].Wipe()
		o, peers := &c.Nodes[4].Options, c.Nodes[0].Options.Peers
		o.Peers = peers[4:]
		o.ElectionTimeout, o.SessionTTL = testenv.Patience, time.Hour // so that the leader greets it first
		c.Nodes[4].Start()
		c.Nodes[4].AwaitSummary(quorumlock.HealthStarting, "a running cluster has a member at this address")
		c.Nodes[4].Stop()
		c.Nodes[4].MoveTo(c.NewAddress())
		o.ElectionTimeout = c.Nodes[0].Options.ElectionTimeout
		o.Peers = append(slices.Clone(peers[:4]), o.Address)
		c.Nodes[4].Start()
		c.Nodes[4].AwaitSummary(quorumlock.HealthStarting, "is not among its Peers")
		all, err := c.Nodes[0].Admin().Members(testenv.Within(t, testenv.Patience))
		require.NoError(t, err)
		require.Len(t, all, 5)
	})
}

func TestCertificateWithIDCannotHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ca := testcluster.New(t, testcluster.Peers(1)), testcluster.NewCA(t, "replicas")
		only := c.Nodes[0]
		o := only.Options
		o.TLS = testcluster.WriteTLS(t, t.TempDir(), testca.URI(testca.Hosts(only.Hostname), "quorumlock://quorumlock/1"), ca, ca)
		_, err := c.Open(o)
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, "an empty data directory has no replica id yet, and needs a certificate for "+only.Hostname)

		useMembers(c, 1)
		c.Up().Stop(only)
		n, err := c.Open(o)
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(n.Status().Warnings), "it must name the host of Address")
	})
}
