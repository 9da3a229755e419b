package clustertest

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func patiently(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	t.Cleanup(cancel)
	return ctx
}

// nextToken takes and releases a lock, and checks that its token has grown.
func nextToken(t *testing.T, n *quorumlock.Node, last *fencing.Token) {
	t.Helper()
	require.NoError(t, n.Do(patiently(t), "counter", func(_ context.Context, token fencing.Token) error {
		require.Greater(t, token, *last)
		*last = token
		return nil
	}))
}

func TestLostDisksHeal(t *testing.T) {
	ca := newCA(t, "replicas")
	for name, test := range map[string]struct {
		lost   []int
		change func(*quorumlock.Options)
	}{
		"one":             {[]int{1}, func(*quorumlock.Options) {}},
		"two":             {[]int{1, 3}, func(*quorumlock.Options) {}},
		"two with groups": {[]int{1, 3}, func(o *quorumlock.Options) { o.Groups = 3 }},
		"from a snapshot": {[]int{1}, testcluster.SnapshotEvery(10)},
		"two with TLS":    {[]int{1, 3}, func(o *quorumlock.Options) { o.TLS = putTLS(t, t.TempDir(), []string{"127.0.0.1"}, ca, ca) }},
	} {
		t.Run(name, func(t *testing.T) {
			c, ctx := testcluster.NewListed(t, test.change), patiently(t)
			c.Open(testcluster.AllPlaces...)
			require.Equal(t, []uint64{1, 2, 3, 4, 5}, c.AwaitHealed(), "initial ids follow the sorted list")
			held, err := c.Nodes[0].Acquire(ctx, "held")
			require.NoError(t, err)
			var token fencing.Token
			for range 20 {
				nextToken(t, c.Nodes[0], &token)
			}

			c.Wipe(test.lost...)
			c.Open(test.lost...)
			for _, i := range test.lost {
				nextToken(t, c.Nodes[i], &token) // a call waits for the id
				require.NoError(t, c.Nodes[i].Ready(ctx))
				s := c.Nodes[i].Status()
				require.Greater(t, s.ReplicaID, uint64(5))
				require.Contains(t, s.Voters, s.ReplicaID, "it is ready, and does not vote")
			}
			ids := c.AwaitHealed()
			require.NoError(t, held.Err())
			_, err = c.Nodes[test.lost[0]].TryAcquire(ctx, "held")
			require.ErrorIs(t, err, quorumlock.ErrHeld)

			c.Close(test.lost...)
			c.Open(test.lost...)
			require.Equal(t, ids, c.AwaitHealed(), "a restart keeps the id")
		})
	}
}

func TestHealingIsReported(t *testing.T) {
	var log testenv.Lines
	c := testcluster.OpenListed(t, func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	c.Nodes[0].Stats()
	c.Wipe(1)
	c.Open(1)
	c.AwaitHealed()
	want := []string{"6 added", "2 removed", "6 has vote"}
	for _, i := range []int{0, 1} {
		testenv.Eventually(t, "all changes are seen", func() bool { return len(c.Nodes[i].Status().MemberChanges) == len(want) })
		for j, change := range c.Nodes[i].Status().MemberChanges {
			require.Equal(t, want[j], fmt.Sprint(change.Replica, " ", change.Step))
			require.Equal(t, c.Options[1].Address, change.Address)
		}
	}
	require.Equal(t, map[quorumlock.Step]uint64{quorumlock.StepAdded: 1, quorumlock.StepRemoved: 1, quorumlock.StepVotes: 1}, c.Nodes[0].Stats().MemberChanges)
	for _, line := range []string{"admitted a replica with an empty data directory", "healed", "members changed"} {
		testenv.Eventually(t, line, func() bool { return log.Has(line, "replica=6") })
	}
}

// All five must answer, so that a majority of empty disks cannot found a cluster beside the survivors of another.
func TestListedBootstrapNeedsAll(t *testing.T) {
	c := testcluster.NewListed(t)
	c.Open(0, 1, 2, 3)
	c.AwaitSummary(0, quorumlock.HealthStarting, "needs all 5 addresses: "+c.Options[4].Address+": ")
	require.Zero(t, c.Nodes[0].Status().ReplicaID)
	err := c.Nodes[0].Ready(testenv.Shortly(t, 10*time.Millisecond))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "needs all 5 addresses")

	c.Options[4].Groups = 2
	c.Open(4)
	c.AwaitSummary(0, quorumlock.HealthStarting, "its Groups are 2, not 1")
	require.NoError(t, c.Nodes[4].Shutdown(patiently(t)))
	c.Options[4].Groups = 1
	c.Open(4)
	c.AwaitHealed()
}

func TestThreeLostDisksNeedAnOperator(t *testing.T) {
	c, ctx := testcluster.OpenListed(t, func(o *quorumlock.Options) { o.SessionTTL = 2 * time.Second }), patiently(t)
	claimed, err := c.Nodes[4].ClaimTick(ctx, "job", 7)
	require.True(t, claimed, err)
	c.Wipe(0, 1, 2)
	c.Open(0, 1, 2)
	survivor, err := filepath.EvalSymlinks(c.Options[4].Dir)
	require.NoError(t, err)
	for _, i := range []int{0, 1, 2, 4} {
		summary := c.AwaitSummary(i, quorumlock.HealthNoMajority, filepath.Base(survivor))
		require.Contains(t, summary, "quorumlock backup -dir ")
		require.False(t, c.Nodes[i].Status().Ready)
	}

	// Those that have heard of the cluster found no other, even when its last disks are gone too.
	c.Wipe(3, 4)
	c.Close(0, 1, 2)
	c.Open(testcluster.AllPlaces...)
	for _, i := range testcluster.AllPlaces {
		c.AwaitSummary(i, quorumlock.HealthNoMajority, "take your latest backup")
		require.Zero(t, c.Nodes[i].Status().ReplicaID)
	}

	c.Close(testcluster.AllPlaces...)
	file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	require.NoError(t, err)
	require.NoError(t, quorumlock.BackupDirectory(survivor, file))
	require.NoError(t, file.Close())
	for i := range c.Options {
		c.Options[i].Cluster, c.Options[i].Restore = "restored", file.Name()
	}
	c.Open(testcluster.AllPlaces...)
	c.AwaitHealed()

	require.NoError(t, os.Remove(file.Name())) // one that heals needs no backup, although the option stays
	c.Wipe(0)
	c.Open(0)
	c.AwaitHealed()
	c.Close(0)
	c.Open(0)
	claimed, err = c.Nodes[0].ClaimTick(ctx, "job", 7)
	require.NoError(t, err)
	require.False(t, claimed)
}

// A disk of the former cluster has the name and an id of the new one, and must not get its replicas refused.
func TestDiskOfFormerClusterIsHarmless(t *testing.T) {
	t.Run("from Peers", func(t *testing.T) { testDiskOfFormerCluster(t, false) })
	t.Run("from Members", func(t *testing.T) { testDiskOfFormerCluster(t, true) })
}

func testDiskOfFormerCluster(t *testing.T, numbered bool) {
	c := testcluster.NewListed(t)
	listed := slices.Clone(c.Options)
	if numbered {
		useMembers(c, 1, 2, 3, 4, 5)
	}
	c.Open(testcluster.AllPlaces...)
	c.AwaitHealed()
	testenv.Eventually(t, "the disk that comes back has the pairs", func() bool {
		_, paired := probe.Host(c.Nodes[2]).DiskIDs()
		return len(paired) == 5
	})
	var token fencing.Token
	nextToken(t, c.Nodes[0], &token)
	former := c.Options[2].Dir
	c.Options = listed
	c.Wipe(testcluster.AllPlaces...)
	c.Open(testcluster.AllPlaces...)
	c.AwaitHealed()
	nextToken(t, c.Nodes[0], &token)

	c.Close(2)
	present := c.Options[2].Dir
	c.Options[2].Dir = former
	c.Open(2)
	c.AwaitSummary(2, quorumlock.HealthNoMajority, "bootstrapped separately")
	c.AwaitSummary(0, quorumlock.HealthDegraded, "bootstrapped separately")
	c.Close(2)
	c.Options[2].Dir = present
	c.Open(2)
	require.Equal(t, []uint64{1, 2, 3, 4, 5}, c.AwaitHealed())
}

func TestReplacedDiskIsRefusedAndKept(t *testing.T) {
	c := testcluster.OpenListed(t)
	old := c.Options[1].Dir
	c.Wipe(1)
	c.Open(1)
	c.AwaitHealed()
	c.Close(1)
	c.Options[1].Dir = old
	c.Open(1)
	err := c.Nodes[1].Ready(patiently(t))
	require.ErrorIs(t, err, quorumlock.ErrRemoved)
	require.ErrorContains(t, err, "and restart")
	c.Close(1)
	info, err := quorumlock.InspectDirectory(old)
	require.NoError(t, err)
	require.Equal(t, uint64(2), info.Replica)
}

func TestListedReplicasSwapAddresses(t *testing.T) {
	c := testcluster.OpenListed(t)
	c.Close(testcluster.AllPlaces...)
	first := c.Options[0].Dir
	for i := range 4 {
		c.Options[i].Dir = c.Options[i+1].Dir
	}
	c.Options[4].Dir = first
	c.Open(testcluster.AllPlaces...)
	require.Equal(t, []uint64{2, 3, 4, 5, 1}, c.AwaitHealed())

	// Replica 2 moves to the address of 3, whose disk is lost. No member has the newcomer's address.
	c.Close(0, 1)
	c.Options[1].Dir = c.Options[0].Dir
	c.Open(1)
	testcluster.AwaitReady(t, c.Nodes[1:]...)
	for _, n := range c.Nodes[1:] {
		testenv.Eventually(t, "the move is known", func() bool { return n.Status().Voters[2] == c.Options[1].Address })
	}
	c.Wipe(0)
	c.Open(0)
	require.Equal(t, []uint64{6, 2, 4, 5, 1}, c.AwaitHealed())
}

// useMembers gives the replicas ids and Members in place of Peers.
func useMembers(c *testcluster.Listed, ids ...uint64) {
	initial := make(map[uint64]string)
	for i, id := range ids {
		o := &c.Options[i]
		o.ReplicaID, o.Peers, o.Members, initial[id] = id, nil, initial, o.Address
	}
}

// If all but one file of a directory is lost, that file does not start its id again on an empty log.
func TestDiscoveryFileAloneHeals(t *testing.T) {
	c := testcluster.OpenListed(t)
	old := c.Options[1].Dir
	c.Wipe(1)
	require.NoError(t, os.Rename(filepath.Join(old, "discovery.json"), filepath.Join(c.Options[1].Dir, "discovery.json")))
	c.Open(1)
	require.Equal(t, []uint64{1, 6, 3, 4, 5}, c.AwaitHealed())
}

func TestExistingClusterTurnsHealingOn(t *testing.T) {
	c := testcluster.NewListed(t)
	listed := slices.Clone(c.Options)
	useMembers(c, 50, 40, 30, 20, 10)
	c.Open(testcluster.AllPlaces...)
	before := c.AwaitHealed()
	c.Wipe(0)
	dir := c.Options[0].Dir
	c.Options[0] = listed[0]
	c.Options[0].Dir = dir
	c.Open(0)
	c.AwaitSummary(0, quorumlock.HealthStarting, "no member has Options.Peers")
	for _, i := range testcluster.AllPlaces[1:] {
		c.Close(i)
		c.Options[i] = listed[i]
		c.Open(i)
		testcluster.AwaitReady(t, c.Nodes[i])
	}
	require.Equal(t, append([]uint64{51}, before[1:]...), c.AwaitHealed())
}

func TestHealingGivesNoZoneAMajority(t *testing.T) {
	c := testcluster.NewListed(t)
	for i, zone := range []string{"a", "a", "b", "b", "c"} {
		c.Options[i].Zone = zone
	}
	c.Open(testcluster.AllPlaces...)
	c.AwaitHealed()
	c.Wipe(4)
	c.Options[4].Zone = "a"
	c.Open(4)
	c.AwaitSummary(4, quorumlock.HealthStarting, `losing zone "a" would lose quorum`)
	s := c.Nodes[4].Status()
	require.False(t, s.Ready)
	require.Contains(t, s.Voters, uint64(5))
	require.ErrorContains(t, c.Nodes[4].Ready(testenv.Shortly(t, 10*time.Millisecond)), "members remove 5")

	c.Wipe(4)
	c.Open(4)
	c.AwaitSummary(4, quorumlock.HealthStarting, `losing zone "a" would lose quorum`)
	all, err := c.Nodes[0].Admin().Members(patiently(t))
	require.NoError(t, err)
	require.Len(t, all, 6, "members that never got a vote pile up")

	c.Wipe(4)
	c.Options[4].Zone = "c"
	c.Open(4)
	require.Equal(t, []uint64{1, 2, 3, 4, 8}, c.AwaitHealed())
}

func TestAnotherListIsNotAdmitted(t *testing.T) {
	c := testcluster.OpenListed(t)
	c.Wipe(4)
	o, peers := &c.Options[4], c.Options[0].Peers
	o.Peers = peers[4:]
	o.ElectionTimeout, o.SessionTTL = testenv.Patience, time.Hour // so that the leader greets it first
	c.Open(4)
	c.AwaitSummary(4, quorumlock.HealthStarting, "a running cluster has a member at this address")
	c.Close(4)
	o.Address, o.ElectionTimeout = testenv.FreeAddresses(t, 1)[0], c.Options[0].ElectionTimeout
	o.Peers = append(slices.Clone(peers[:4]), o.Address)
	c.Open(4)
	c.AwaitSummary(4, quorumlock.HealthStarting, "is not among its Peers")
	all, err := c.Nodes[0].Admin().Members(patiently(t))
	require.NoError(t, err)
	require.Len(t, all, 5)
}

func TestCertificateWithIDCannotHeal(t *testing.T) {
	ca, dir := newCA(t, "replicas"), t.TempDir()
	cert, key, err := ca.Sign(testca.URI(testca.Hosts("127.0.0.1"), "quorumlock://quorumlock/1"))
	require.NoError(t, err)
	require.NoError(t, testca.Write(dir, cert, key, ca.PEM))
	files := *putTLS(t, t.TempDir(), []string{"127.0.0.1"}, ca, ca)
	for _, name := range []*string{&files.Cert, &files.Key} {
		*name = filepath.Join(dir, filepath.Base(*name))
	}
	address := testenv.FreeAddresses(t, 1)[0]
	o := quorumlock.Options{Peers: []string{address}, Address: address, Dir: t.TempDir(), TLS: &files}
	_, err = quorumlock.Open(o)
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	require.ErrorContains(t, err, "an empty data directory has no replica id yet, and needs a certificate for 127.0.0.1")

	require.NoError(t, testcluster.Single(t, quorumlock.Options{Dir: o.Dir}).Close())
	n, err := quorumlock.Open(o)
	require.NoError(t, err)
	defer n.Close()
	require.Contains(t, fmt.Sprint(n.Status().Warnings), "it must name the host of Address")
}
