package nettest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func newProxiedCluster(t *testing.T) *cluster {
	c := newCluster(t, newNetwork(), "production", 3)
	c.each(func(r *replica) { r.host.SetProxy(&simnet.Proxy{Buffer: 16 << 20}) })
	return c
}

func TestProxySwallowsOpenConnections(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newProxiedCluster(t).up()
				for range 3 { // the timeout that has grown must shrink again
					leader, followers := c.roles()
					victim := map[string]*replica{"leader": leader, "follower": followers[0]}[role]
					require.Positive(t, victim.host.Swallow(nil))
					followers[0].requireLocks(6 * election)
					c.awaitHealthy(3 * election)
					time.Sleep(20 * election)
				}
			})
		})
	}
}

// The proxy accepts while the replica is down, so the timeouts of the others grow.
func TestReturnBehindAProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, followers := newProxiedCluster(t).up().roles()
		for i := range time.Duration(3) {
			followers[0].stop()
			time.Sleep((30 + 3*i) * election)
			followers[0].start()
			followers[0].requireLocks(2 * election)
		}
	})
}

func TestSnapshotsOverASlowPath(t *testing.T) {
	const state, bandwidth = 4 << 20, 400 << 10
	for _, groups := range []int{1, 32} {
		t.Run(fmt.Sprint(groups, " groups"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newProxiedCluster(t)
				c.each(func(r *replica) {
					r.options.Groups = groups
					probe.Tune(&r.options, 0, 20)
				})
				leader, followers := c.up().roles()
				laggard := followers[0]
				laggard.stop()
				leader.fill(state)
				// A restart drops the log behind the snapshots. With the default interval no newer one replaces them.
				c.each((*replica).stop)
				c.each(func(r *replica) { probe.Tune(&r.options, 0, 0) })
				leader.start()
				followers[1].start()
				leader.requireLocks(10 * election)

				laggard.host.SetBandwidth(bandwidth)
				before := laggard.host.Stats().Received
				laggard.start()
				time.Sleep(5 * election)
				require.True(t, slices.ContainsFunc(c.replicas, func(r *replica) bool {
					return r.Status().Health.Level != quorumlock.HealthOK && r != laggard
				}))
				require.Contains(t, leader.warnings()+followers[1].warnings(), fmt.Sprintf("replica %d is receiving", laggard.Status().ReplicaID))

				c.awaitHealthy(2 * state / bandwidth * time.Second)
				require.Less(t, laggard.host.Stats().Received-before, state*3/2, "a snapshot was sent twice")
				laggard.requireLocks(5 * election)
			})
		})
	}
}

// The replica was ready before, and hears the leader all along.
func TestReplicaThatWaitsForASnapshotSendsCallersAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.each(func(r *replica) { probe.Tune(&r.options, 0, 20) })
		leader, followers := c.up().roles()
		laggard := followers[0]
		heals := []func(){c.net.Partition(laggard.host, leader.host), c.net.Partition(laggard.host, followers[1].host)}
		time.Sleep(10 * election) // its connections end, and what they had buffered
		leader.fill(2 << 20)
		for range 300 { // the leader drops its log behind the snapshots
			leader.requireLocks(election)
			time.Sleep(election / 10)
		}
		laggard.host.SetBandwidth(100 << 10)
		for _, heal := range heals {
			heal()
		}

		await(t, 15*election, func() error {
			if s := laggard.Status(); s.Ready || s.Health.Level != quorumlock.HealthStarting || !strings.Contains(s.Health.Summary, "receiving a snapshot") {
				return errors.New(s.Health.String())
			}
			return nil
		})
		ctx, cancel := link.WithQuorum(t.Context(), laggard.Node)
		defer cancel()
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrNoQuorum)
		require.ErrorContains(t, context.Cause(ctx), "receiving a snapshot")

		c.awaitHealthy(2 * time.Minute)
		laggard.requireLocks(5 * election)
	})
}

// While ElectionTimeout is changed, one end expects keepalives more often than the other.
func TestHealthyConnectionsStayOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.replicas[0].options.ElectionTimeout, c.replicas[0].options.SessionTTL = 5*election, 50*election
		dials := func() (n int) {
			c.each(func(r *replica) { n += r.host.Stats().Dialled })
			return n
		}
		c.up()
		before := dials()
		time.Sleep(time.Minute)
		require.Equal(t, before, dials())
	})
}

// The lengths of the outage vary the moment of the recovery between two accounts of the leader.
func TestReplicaBehindASwallowingProxy(t *testing.T) {
	for outage := 50 * election; outage < 54*election; outage += 9 * election / 10 {
		synctest.Test(t, func(t *testing.T) {
			c, logs := newProxiedCluster(t), make(map[*replica]*testenv.Lines)
			c.each(func(r *replica) {
				logs[r] = new(testenv.Lines)
				r.options.Logger = logs[r].Logger()
				r.host.SetRoundTrip(election / 50)
			})
			_, followers := c.up().roles()
			victim := followers[0]
			for end := time.Now().Add(outage); time.Now().Before(end); time.Sleep(election / 200) { // sooner than a handshake ends
				victim.host.Swallow(nil)
			}
			require.Contains(t, logs[victim].String(), "it can be dialled, but its own connections do not arrive")
			lost := logs[victim].Count("replica lost")
			c.awaitHealthy(20 * election)
			time.Sleep(5 * election)
			require.Equal(t, lost, logs[victim].Count("replica lost"))
		})
	}
}
