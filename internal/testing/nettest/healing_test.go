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
)

// The engine sends a non-voter no heartbeat while a read is pending, and only the response to one makes up for a lost message.
func TestHealingUnderSteadyReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 10) })
		leader, followers := c.up().roles()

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
		newcomer.wipe()
		newcomer.start()
		require.Eventually(t, func() bool { return newcomer.Status().ReplicaID != 0 }, 30*election, election/100)
		heal := c.net.Partition(leader.host, newcomer.host)
		time.Sleep(5 * election)
		heal()
		c.awaitHealthy(15 * election)
	})
}

// The newcomer refuses the removed replica, and must not take that for a refusal of itself.
func TestHealingBesideARemovedDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).up()
		odd, newcomer := c.replicas[3], c.replicas[4]
		removed := odd.options.Dir
		odd.wipe()
		odd.start()
		c.awaitHealthy(30 * election)

		odd.stop()
		newcomer.wipe()
		for _, r := range c.replicas[:3] { // so that nobody tells it
			c.net.Partition(odd.host, r.host)
		}
		odd.options.Dir = removed
		odd.start()
		newcomer.start()
		require.NoError(t, newcomer.Ready(newcomer.within(30*election)))
	})
}

// The engine runs 64 snapshot transfers at most, and counts those that wait for a dial.
func TestDeadNonVotersDelayNoSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups, dead = 16, 5
		c := newCluster(t, newNetwork(), "production", 3).byMembers()
		c.each(func(r *replica) {
			r.options.Groups = groups
			probe.Tune(&r.options, 0, 20)
		})
		leader, followers := c.up().roles()
		ctx, laggard := leader.within(time.Minute), followers[0]
		for i := range uint64(dead) {
			require.NoError(t, leader.Admin().AddReplica(ctx, 4+i, fmt.Sprint(c.net.BlackHole(), ":7000")))
		}
		for g := range groups {
			require.NoError(t, leader.Admin().TransferLeadership(ctx, leader.Status().ReplicaID, g))
		}
		laggard.stop()
		for i := range 40 * groups {
			require.NoError(t, leader.hold(fmt.Sprint(i)).Release(ctx))
		}
		time.Sleep(2 * election)
		laggard.start()
		laggard.requireLocks(election / 2)
	})
}

// Replicas gossip how long ago they heard each other. The delay of that gossip must not make a stopped replica seem alive.
func TestGossipDoesNotKeepAStoppedReplicaAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).byMembers()
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 5) })
		leader, followers := c.up().roles()
		stopped, all := followers[0].options.ReplicaID, []uint64{1, 2, 3, 4, 5}
		followers[0].stop()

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
