package nettest

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The snapshot comes from a replica that does not lead the first group, and so sends no account.
func TestSnapshotOfAnotherGroupSendsCallersAway(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.Each(func(r *testcluster.Node) {
			r.Options.Groups = 2
			probe.Tune(&r.Options, 0, 20)
		})
		leader, followers := c.Up().Settle().Roles()
		laggard, sender := followers[0], followers[1]
		heals := []func(){c.Net.Partition(laggard.Host, leader.Host), c.Net.Partition(laggard.Host, sender.Host)}
		time.Sleep(10 * election)
		if id := sender.Status().ReplicaID; sender.Status().Groups[1].Leader != id {
			require.NoError(t, probe.Engine(leader.Node, 1).Transfer(testenv.Within(t, 5*election), id))
		}
		for i, held := 0, 0; held < 300; i++ {
			if name := fmt.Sprintf("%0500d", i); shard.GroupOf(name, 2) == 1 {
				_, err := sender.Acquire(testenv.Within(t, 5*election), name)
				require.NoError(t, err)
				held++
				time.Sleep(election / 10)
			}
		}
		for i := 1000; i < 6000; i++ {
			if name := fmt.Sprintf("%0500d", i); shard.GroupOf(name, 2) == 1 {
				_, err := sender.Acquire(testenv.Within(t, 5*election), name)
				require.NoError(t, err)
			}
		}
		time.Sleep(10 * election)
		laggard.Host.SetBandwidth(50 << 10)
		for _, heal := range heals {
			heal()
		}

		time.Sleep(18 * election)
		s := laggard.Status()
		require.Equal(t, sender.Status().ReplicaID, s.Groups[1].Leader)
		require.Equal(t, leader.Status().ReplicaID, s.Groups[0].Leader)
		require.Contains(t, sender.Warnings(), "receiving a snapshot")
		ctx, cancel := door.Core(laggard.Node).WithQuorum(t.Context())
		defer cancel()
		require.Error(t, ctx.Err(), "ready: %v, health: %v, sender: %s", s.Ready, s.Health, sender.Warnings())
	})
}

// The follower installs the snapshot, but the leader takes the transfer for failed, and repeats it.
func TestFollowerCatchesUpIfItsAnswersToASnapshotAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.Each(func(r *testcluster.Node) { probe.Tune(&r.Options, 0, 200) })
		leader, followers := c.Up().Settle().Roles()
		laggard := followers[0]
		laggard.Stop()
		for i := range 650 {
			leader.Hold(fmt.Sprintf("%0500d", i))
			time.Sleep(election / 100)
		}
		time.Sleep(10 * election)
		laggard.Host.SetBandwidth(200 << 10)
		laggard.Start()
		require.Eventually(t, func() bool { return strings.Contains(leader.Warnings(), "receiving a snapshot") }, 10*election, election/100)
		applied := laggard.Status().Groups[0].Applied
		heal := c.Net.Cut(laggard.Host, leader.Host)
		time.Sleep(5 * election)
		require.Greater(t, laggard.Status().Groups[0].Applied, applied+500, "it has installed the snapshot")
		heal()
		laggard.RequireLocks(10 * election)
	})
}

// stopWithLaggard returns the nodes of a stopped cluster whose first follower needs snapshots of about state bytes together.
func stopWithLaggard(t *testing.T, groups, state int) (leader *testcluster.Node, followers []*testcluster.Node) {
	c := newProxiedCluster(t)
	c.Each(func(r *testcluster.Node) {
		r.Options.Groups = groups
		probe.Tune(&r.Options, 0, 20)
	})
	leader, followers = c.Up().Settle().Roles()
	followers[0].Stop()
	fill(leader, state)
	// A restart drops the log behind the snapshots. With the default interval no newer one replaces them.
	c.Each((*testcluster.Node).Stop)
	c.Each(func(r *testcluster.Node) { probe.Tune(&r.Options, 0, 0) })
	return leader, followers
}

// In a new term, dragonboat forgets the running transfer and starts another.
func TestReelectedLeaderSendsItsSnapshotOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const state, bandwidth = 3 << 19, 100 << 10
		leader, followers := stopWithLaggard(t, 1, state)
		laggard := followers[0]
		laggard.Host.SetBandwidth(bandwidth)
		got := bytesReceived(laggard, func() {
			leader.Cluster.Start(leader, laggard) // only the one with the longer log can win
			require.Eventually(t, func() bool { return strings.Contains(leader.Warnings(), "receiving a snapshot") }, 20*election, election/10)
			term := leader.Status().Groups[0].Term
			laggard.Host.Freeze(true)
			time.Sleep(3 * election / 2)
			laggard.Host.Freeze(false)
			laggard.RequireLocks(time.Minute)
			require.Greater(t, leader.Status().Groups[0].Term, term)
			time.Sleep(state / bandwidth * time.Second)
		})
		require.Less(t, got, state*3/2, "a snapshot was sent twice")
	})
}
