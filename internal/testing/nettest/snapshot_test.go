package nettest

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// The snapshot comes from a replica that does not lead the first group, and so sends no account.
func TestSnapshotOfAnotherGroupSendsCallersAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.each(func(r *replica) {
			r.options.Groups = 2
			probe.Tune(&r.options, 0, 20)
		})
		leader, followers := c.up().roles()
		laggard, sender := followers[0], followers[1]
		heals := []func(){c.net.Partition(laggard.host, leader.host), c.net.Partition(laggard.host, sender.host)}
		time.Sleep(10 * election)
		if id := sender.Status().ReplicaID; sender.Status().Groups[1].Leader != id {
			require.NoError(t, probe.Engine(leader.Node, 1).Transfer(leader.within(5*election), id))
		}
		for i, held := 0, 0; held < 300; i++ {
			if name := fmt.Sprintf("%0500d", i); shard.GroupOf(name, 2) == 1 {
				_, err := sender.Acquire(sender.within(5*election), name)
				require.NoError(t, err)
				held++
				time.Sleep(election / 10)
			}
		}
		for i := 1000; i < 6000; i++ {
			if name := fmt.Sprintf("%0500d", i); shard.GroupOf(name, 2) == 1 {
				_, err := sender.Acquire(sender.within(5*election), name)
				require.NoError(t, err)
			}
		}
		time.Sleep(10 * election)
		laggard.host.SetBandwidth(50 << 10)
		for _, heal := range heals {
			heal()
		}

		time.Sleep(18 * election)
		s := laggard.Status()
		require.Equal(t, sender.Status().ReplicaID, s.Groups[1].Leader)
		require.Equal(t, leader.Status().ReplicaID, s.Groups[0].Leader)
		require.Contains(t, sender.warnings(), "receiving a snapshot")
		ctx, cancel := link.WithQuorum(t.Context(), laggard.Node)
		defer cancel()
		require.Error(t, ctx.Err(), "ready: %v, health: %v, sender: %s", s.Ready, s.Health, sender.warnings())
	})
}

// The follower installs the snapshot, but the leader takes the transfer for failed, and repeats it.
func TestFollowerCatchesUpIfItsAnswersToASnapshotAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.each(func(r *replica) { probe.Tune(&r.options, 0, 200) })
		leader, followers := c.up().roles()
		laggard := followers[0]
		laggard.stop()
		for i := range 650 {
			leader.hold(fmt.Sprintf("%0500d", i))
			time.Sleep(election / 100)
		}
		time.Sleep(10 * election)
		laggard.host.SetBandwidth(200 << 10)
		laggard.start()
		require.Eventually(t, func() bool { return strings.Contains(leader.warnings(), "receiving a snapshot") }, 10*election, election/100)
		applied := laggard.Status().Groups[0].Applied
		heal := c.net.Cut(laggard.host, leader.host)
		time.Sleep(5 * election)
		require.Greater(t, laggard.Status().Groups[0].Applied, applied+500, "it has installed the snapshot")
		heal()
		laggard.requireLocks(10 * election)
	})
}
