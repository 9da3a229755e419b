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
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func newProxiedCluster(t *testing.T) *testcluster.Cluster {
	c := testcluster.New(t, testcluster.Peers(3))
	c.Each(func(r *testcluster.Node) { r.Host.SetProxy(&simnet.Proxy{Buffer: 16 << 20}) })
	return c
}

func TestProxySwallowsOpenConnections(t *testing.T) {
	testenv.SkipSlow(t)
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newProxiedCluster(t).Up().Settle()
				for range 3 { // the timeout that has grown must shrink again
					leader, followers := c.Roles()
					victim := map[string]*testcluster.Node{"leader": leader, "follower": followers[0]}[role]
					require.Positive(t, victim.Host.Swallow(nil))
					followers[0].RequireLocks(6 * election)
					c.AwaitHealthy(3 * election)
					time.Sleep(20 * election)
				}
			})
		})
	}
}

// The proxy accepts while the replica is down, so the timeouts of the others grow.
func TestReturnBehindAProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, followers := newProxiedCluster(t).Up().Settle().Roles()
		for i := range time.Duration(3) {
			followers[0].Stop()
			time.Sleep((30 + 3*i) * election)
			followers[0].Start()
			followers[0].RequireLocks(2 * election)
		}
	})
}

func TestSnapshotsOverASlowPath(t *testing.T) {
	testenv.SkipSlow(t)
	const state, bandwidth = 4 << 20, 400 << 10
	for _, groups := range []int{1, 32} {
		t.Run(fmt.Sprint(groups, " groups"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				leader, followers := stopWithLaggard(t, groups, state)
				c, laggard := leader.Cluster, followers[0]
				leader.Start()
				followers[1].Start()
				leader.RequireLocks(10 * election)

				laggard.Host.SetBandwidth(bandwidth)
				before := laggard.Host.Stats().Received
				dialsBefore := map[*testcluster.Node]int{leader: leader.Host.Stats().Dialled, followers[1]: followers[1].Host.Stats().Dialled}
				laggard.Start()
				time.Sleep(5 * election)
				installed := slices.DeleteFunc(laggard.Status().Groups, func(g quorumlock.GroupStatus) bool { return g.Snapshot == 0 })
				for sender, dials := range dialsBefore {
					require.LessOrEqual(t, sender.Host.Stats().Dialled-dials-len(installed), 16, "connections; up to release 0652077, a follower would close the oldest")
				}
				require.True(t, slices.ContainsFunc(c.Nodes, func(r *testcluster.Node) bool {
					return r.Status().Health.Level != quorumlock.HealthOK && r != laggard
				}))
				require.Contains(t, leader.Warnings()+followers[1].Warnings(), fmt.Sprintf("replica %d is receiving", laggard.Status().ReplicaID))

				c.AwaitHealthy(2 * state / bandwidth * time.Second)
				require.Less(t, laggard.Host.Stats().Received-before, state*3/2, "a snapshot was sent twice")
				laggard.RequireLocks(5 * election)
			})
		})
	}
}

// The replica was ready before, and hears the leader all along.
func TestReplicaThatWaitsForASnapshotSendsCallersAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.Each(func(r *testcluster.Node) { probe.Tune(&r.Options, 0, 20) })
		leader, followers := c.Up().Settle().Roles()
		laggard := followers[0]
		heals := []func(){c.Net.Partition(laggard.Host, leader.Host), c.Net.Partition(laggard.Host, followers[1].Host)}
		time.Sleep(10 * election) // its connections end, and what they had buffered
		fill(leader, 2<<20)
		for range 300 { // the leader drops its log behind the snapshots
			leader.RequireLocks(election)
			time.Sleep(election / 10)
		}
		laggard.Host.SetBandwidth(100 << 10)
		for _, heal := range heals {
			heal()
		}

		testenv.Await(t, 15*election, func() error {
			if s := laggard.Status(); s.Ready || s.Health.Level != quorumlock.HealthStarting || !strings.Contains(s.Health.Summary, "receiving a snapshot") {
				return errors.New(s.Health.String())
			}
			return nil
		})
		ctx, cancel := door.Core(laggard.Node).WithQuorum(t.Context())
		defer cancel()
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrNoQuorum)
		require.ErrorContains(t, context.Cause(ctx), "receiving a snapshot")

		c.AwaitHealthy(2 * time.Minute)
		laggard.RequireLocks(5 * election)
	})
}

// While ElectionTimeout is changed, one end expects keepalives more often than the other.
func TestHealthyConnectionsStayOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t)
		c.Nodes[0].Options.ElectionTimeout, c.Nodes[0].Options.SessionTTL = 5*election, 50*election
		dials := func() (n int) {
			c.Each(func(r *testcluster.Node) { n += r.Host.Stats().Dialled })
			return n
		}
		c.Up().Settle()
		before := dials()
		time.Sleep(time.Minute)
		require.Equal(t, before, dials())
	})
}

// The lengths of the outage vary the moment of the recovery between two accounts of the leader.
func TestReplicaBehindASwallowingProxy(t *testing.T) {
	testenv.SkipSlow(t)
	for outage := 50 * election; outage < 54*election; outage += 9 * election / 10 {
		synctest.Test(t, func(t *testing.T) {
			c, logs := newProxiedCluster(t), make(map[*testcluster.Node]*testenv.Lines)
			c.Each(func(r *testcluster.Node) {
				logs[r] = new(testenv.Lines)
				r.Options.Logger = logs[r].Logger()
				r.Host.SetRoundTrip(election / 50)
			})
			_, followers := c.Up().Settle().Roles()
			victim := followers[0]
			for end := time.Now().Add(outage); time.Now().Before(end); time.Sleep(election / 200) { // sooner than a handshake ends
				victim.Host.Swallow(nil)
			}
			require.Contains(t, logs[victim].String(), "it can be dialled, but its own connections do not arrive")
			lost := logs[victim].Count("replica lost")
			c.AwaitHealthy(20 * election)
			time.Sleep(5 * election)
			require.Equal(t, lost, logs[victim].Count("replica lost"))
		})
	}
}
