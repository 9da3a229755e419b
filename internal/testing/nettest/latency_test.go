package nettest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// slowDown lengthens the round trip in steps too small to be taken for silence, so the connections stay open.
func slowDown(r *testcluster.Node, roundTrip time.Duration) {
	for d := time.Duration(0); d < roundTrip; time.Sleep(election) {
		d = min(d+election/2, roundTrip)
		r.Host.SetRoundTrip(d)
	}
}

func TestDistantFollowerIsNotReachable(t *testing.T) {
	testenv.SkipSlow(t)
	for _, roundTrip := range []time.Duration{3 * election / 2, 7 * election} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
				leader, followers := c.Roles()
				distant := followers[0]
				slowDown(distant, roundTrip)
				time.Sleep(15 * election)
				for range 30 {
					c.Each(func(r *testcluster.Node) {
						h := r.Status().Health
						require.Equal(t, 2, h.Reachable, "%s: %v", r.Hostname, h)
						require.NotEqual(t, quorumlock.HealthOK, h.Level)
						require.Contains(t, h.Summary, distant.Options.Address)
						require.Contains(t, h.Summary, fmt.Sprintf("its round trip of %v", roundTrip))
					})
					time.Sleep(election / 3)
				}
				require.Equal(t, roundTrip < 3*election, distant.Status().Ready, "locks outlast reads")
				leader.RequireLocks(election)

				distant.Host.SetRoundTrip(0)
				c.AwaitHealthy(roundTrip + 5*election)
				distant.RequireLocks(5 * election)
			})
		})
	}
}

// What waits to be read during a pause looks like a long round trip afterwards.
func TestPausesAreNoLatency(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 5) })
		_, followers := c.Up().Settle().Roles()
		for range 5 {
			followers[0].Host.Freeze(true)
			time.Sleep(3 * election / 2)
			followers[0].Host.Freeze(false)
			for range 30 {
				time.Sleep(election / 10)
				c.Each(func(r *testcluster.Node) { require.NotContains(t, r.Status().Health.Summary, "round trip") })
			}
		}
		c.AwaitHealthy(5 * election)
	})
}

// A follower's read takes its round trip to the leader, and the leader's to a quorum.
func TestReadsWorkWhileStatusIsOK(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		leader, followers := testcluster.New(t, testcluster.Peers(3)).Up().Settle().Roles()
		slowDown(leader, 9*election/10)
		time.Sleep(10 * election)
		for _, r := range followers {
			require.Equal(t, quorumlock.HealthOK, r.Status().Health.Level)
			_, err := r.Describe(testenv.Within(t, 15*election), "name")
			require.NoError(t, err)
		}
	})
}

// Groups have different leaders, so fast reads in one say nothing about the timeout that another needs.
func TestFastGroupDoesNotCutReadsOfDistantOne(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		const groups = 2
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) { r.Options.Groups = groups })
		distant, followers := c.Up().Settle().Roles()
		near := followers[0]
		require.NoError(t, near.Admin().TransferLeadership(testenv.Within(t, 10*election), near.Status().ReplicaID, 1))
		slowDown(distant, 8*election/10)
		nameIn := func(group int) (name string) {
			for name = "a"; shard.GroupOf(name, groups) != group; {
				name += "a"
			}
			return name
		}

		ctx, stop := context.WithTimeout(t.Context(), 15*election)
		var reader sync.WaitGroup
		reader.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(election / 200) {
				_, _ = near.Describe(ctx, nameIn(1))
			}
		})
		_, err := near.Describe(ctx, nameIn(0))
		stop()
		reader.Wait()
		require.NoError(t, err)
	})
}

// An election takes two round trips, so it may fail on a path that a leader can work with.
func TestLongPathIsNamedWithoutALeader(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5)).Up().Settle()
		_, followers := c.Roles()
		near, distant := followers[0], followers[1]
		slowDown(distant, 8*election/10)
		time.Sleep(10 * election)
		require.Equal(t, quorumlock.HealthOK, near.Status().Health.Level)
		c.Each(func(r *testcluster.Node) {
			if r != near && r != distant {
				r.Stop()
			}
		})
		time.Sleep(10 * election)
		require.Contains(t, near.Status().Health.Summary, "its round trip of 800ms is too long")
	})
}

// A readiness probe would otherwise take every replica of a cluster that works out of service.
func TestDistantLeaderLeavesAllReady(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		leader, _ := c.Roles()
		slowDown(leader, 12*election/10)
		time.Sleep(10 * election)
		c.Each(func(r *testcluster.Node) {
			s := r.Status()
			require.True(t, s.Ready)
			require.Equal(t, quorumlock.HealthCritical, s.Health.Level)
			require.Contains(t, s.Health.Summary, "its round trip of 1.2s is too long")
			r.RequireLocks(10 * election)
		})
	})
}

func TestLostReadsDoNotDelayTheNext(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		leader, followers := c.Roles()
		time.AfterFunc(4*election, c.Net.Cut(followers[0].Host, leader.Host))
		_, err := followers[0].Describe(testenv.Within(t, 7*election), "name")
		require.NoError(t, err)
	})
}

// On a long path or beside a starved voter, a leader gets its answers too late and steps down. A partition stands in for that.
func TestLeadersThatDoNotLastAreNoQuorum(t *testing.T) {
	for _, delay := range []time.Duration{0, election / 8} {
		t.Run(delay.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3))
				r, other := c.Nodes[0], c.Nodes[1]
				probe.InstallSchedulingDelay(&r.Options, func() time.Duration { return delay })
				c.Up().Settle()
				c.Nodes[2].Stop()
				other.Host.SetRoundTrip(election / 10)

				for round := range 7 {
					term := r.Status().Groups[0].Term
					heal := c.Net.Partition(r.Host, other.Host)
					time.Sleep(5 * election / 2) // a leader steps down within two election timeouts
					heal()
					require.Eventually(t, func() bool {
						g := r.Status().Groups[0]
						return g.Leader != 0 && g.Term > term
					}, 20*election, election/100)
					if round >= 2 { // reads have failed since the first election, for more than three election timeouts
						require.Equal(t, quorumlock.HealthNoMajority, r.Status().Health.Level)
					}
				}
				require.Eventually(t, func() bool { return r.Status().Ready }, 10*election, election/10)
				r.RequireLocks(5 * election)
			})
		})
	}
}
