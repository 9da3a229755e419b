package nettest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The engine sends a non-voter no heartbeat while a read is pending, and only the response to one makes up for a lost message.
func TestHealingUnderSteadyReads(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 10) })
		leader, followers := c.Up().Settle().Roles()

		ctx, stop := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		defer readers.Wait()
		defer stop()
		readers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(election / 25) {
				readers.Go(func() { _, _ = leader.Describe(ctx, "name") })
			}
		})

		newcomer := followers[0]
		newcomer.Wipe()
		newcomer.Start()
		require.Eventually(t, func() bool { return newcomer.Status().ReplicaID != 0 }, 30*election, election/100)
		heal := c.Net.Partition(leader.Host, newcomer.Host)
		time.Sleep(5 * election)
		heal()
		c.AwaitHealthy(15 * election)
	})
}

// The newcomer refuses the removed replica, and must not take that for a refusal of itself.
func TestHealingBesideARemovedDisk(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5)).Up().Settle()
		odd, newcomer := c.Nodes[3], c.Nodes[4]
		removed := odd.Options.Dir
		odd.Wipe()
		odd.Start()
		c.AwaitHealthy(30 * election)

		odd.Stop()
		newcomer.Wipe()
		for _, r := range c.Nodes[:3] { // so that nobody tells it
			c.Net.Partition(odd.Host, r.Host)
		}
		odd.Options.Dir = removed
		odd.Start()
		newcomer.Start()
		require.NoError(t, newcomer.Ready(testenv.Within(t, 30*election)))
	})
}

// The engine runs 64 snapshot transfers at most, and counts those that wait for a dial.
func TestDeadNonVotersDelayNoSnapshot(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		const groups, dead = 16, 5
		c := testcluster.New(t, testcluster.Members(3))
		c.Each(func(r *testcluster.Node) {
			r.Options.Groups = groups
			probe.Tune(&r.Options, 0, 20)
		})
		leader, followers := c.Up().Settle().Roles()
		ctx, laggard := testenv.Within(t, time.Minute), followers[0]
		for i := range uint64(dead) {
			require.NoError(t, leader.Admin().AddReplica(ctx, 4+i, fmt.Sprint(c.Net.BlackHole(), ":7000")))
		}
		for g := range groups {
			require.NoError(t, leader.Admin().TransferLeadership(ctx, leader.Status().ReplicaID, g))
		}
		laggard.Stop()
		for i := range 40 * groups {
			require.NoError(t, leader.Hold(fmt.Sprint(i)).Release(ctx))
		}
		time.Sleep(2 * election)
		laggard.Start()
		laggard.RequireLocks(election / 2)
	})
}

// Replicas gossip how long ago they heard each other. The delay of that gossip must not make a stopped replica seem alive.
func TestGossipDoesNotKeepAStoppedReplicaAlive(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 5) })
		leader, followers := c.Up().Settle().Roles()
		stopped, all := followers[0].Options.ReplicaID, []uint64{1, 2, 3, 4, 5}
		followers[0].Stop()

		ctx, stop := context.WithCancel(t.Context())
		var greeters sync.WaitGroup
		defer greeters.Wait()
		defer stop()
		for _, r := range append(followers[1:], leader) {
			greeters.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(election / 10) {
					greeters.Go(func() { probe.Host(r.Node).Alive(ctx, all) })
				}
			})
		}
		time.Sleep(2*election + election/5)
		alive := probe.Host(leader.Node).Alive(ctx, all)
		require.False(t, alive[stopped])
		require.Len(t, alive, 4)
	})
}
