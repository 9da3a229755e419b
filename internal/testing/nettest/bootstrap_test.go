package nettest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func withGrace(c *testcluster.Cluster) *testcluster.Cluster {
	c.Each(func(r *testcluster.Node) { testcluster.WithGrace(&r.Options) })
	return c
}

func nextToken(r *testcluster.Node, name string) fencing.Token {
	r.Cluster.T.Helper()
	hold := r.Hold(name)
	require.NoError(r.Cluster.T, hold.Release(testenv.Within(r.Cluster.T, time.Minute)))
	return hold.Token()
}

func awaitSummary(r *testcluster.Node, text string) {
	r.Cluster.T.Helper()
	testenv.Await(r.Cluster.T, 15*election, func() error {
		if s := r.Status(); !strings.Contains(s.Health.Summary, text) || s.Ready || s.Health.Level != quorumlock.HealthStarting {
			return fmt.Errorf("%s says %q, and not %q", r.Hostname, s.Health, text)
		}
		return nil
	})
}

// Clients have the default TTL unless they choose one, so a shorter TTL of the replicas does not shorten the wait.
func TestBootstrapWaitsForFormerLeases(t *testing.T) {
	for _, tc := range []struct {
		size       int
		ttl, grace time.Duration
	}{{3, 5 * time.Second, 10 * time.Second}, {3, 20 * time.Second, 20 * time.Second}, {1, 0, 10 * time.Second}} {
		t.Run(fmt.Sprintf("%d replicas, TTL %v", tc.size, tc.ttl), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, started := testcluster.New(t, testcluster.Peers(tc.size), testcluster.WithGrace), time.Now()
				c.Each(func(r *testcluster.Node) { r.Options.SessionTTL = tc.ttl })
				c.Start(c.Nodes...)
				r := c.Nodes[0]
				awaitSummary(r, "in case an earlier cluster's leases are still running")
				require.ErrorContains(t, r.Ready(testenv.Within(t, election)), "in case an earlier cluster's leases are still running")
				r.Hold("job")
				require.GreaterOrEqual(t, time.Since(started), tc.grace)
				require.Less(t, time.Since(started), tc.grace+election/2, "discovery and the election count towards the wait")
			})
		})
	}
}

// Two of three former voters go on behind a partition while a majority of the longer list is empty.
func TestBootstrapCountsFromTheLastEmptyDirectory(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		former, empty := c.Nodes[:2], c.Nodes[2:]
		setPeers(c, c.Nodes[:3]...)
		upOnly(c, 3)
		setPeers(withGrace(c), c.Nodes...)
		var heals []func()
		for _, r := range empty {
			heals = append(heals, c.Net.Partition(r.Host, former[0].Host), c.Net.Partition(r.Host, former[1].Host))
			r.Wipe()
			r.Start()
		}
		time.Sleep(quorumlock.DefaultSessionTTL)
		former[0].RequireLocks(10 * election)
		renewed := time.Now()
		each(c.Nodes[:2], (*testcluster.Node).Wipe)
		c.Start(former...)
		for _, heal := range heals {
			heal()
		}
		empty[0].Hold("job")
		require.GreaterOrEqual(t, time.Since(renewed), quorumlock.DefaultSessionTTL)
	})
}

func TestRestartDoesNotEndTheGracePeriod(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, started := testcluster.New(t, testcluster.Peers(3), testcluster.WithGrace), time.Now()
		c.Start(c.Nodes...)
		c.Each(func(r *testcluster.Node) { awaitSummary(r, "in case an earlier cluster's leases are still running") })
		late := c.Nodes[0]
		late.Stop()
		late.Start()
		late.Hold("job")
		require.GreaterOrEqual(t, time.Since(started), quorumlock.DefaultSessionTTL)
		require.Less(t, time.Since(started), quorumlock.DefaultSessionTTL+2*election, "another replica's wait counts for it")
	})
}

// deployWrongDir founds another cluster at these addresses. Its result restarts a replica with its former directory.
func deployWrongDir(c *testcluster.Cluster, replicas []*testcluster.Node) (rollBack func(*testcluster.Node)) {
	right := make(map[*testcluster.Node]string)
	each(replicas, func(r *testcluster.Node) {
		right[r] = r.Options.Dir
		r.Wipe()
	})
	c.Start(replicas...)
	c.AwaitHealthy(time.Minute, replicas...)
	c.Settle()
	return func(r *testcluster.Node) {
		r.Stop()
		r.Options.Dir = right[r]
		r.Start()
	}
}

func TestTokensGrowAcrossAWrongDir(t *testing.T) {
	testenv.SkipSlow(t)
	for _, first := range []string{"Peers", "Members"} {
		t.Run("bootstrapped from "+first, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3))
				c.Each(func(r *testcluster.Node) { r.Options.Groups = 2 })
				if first == "Members" {
					byMembers(c)
				}
				c.Up().Settle().Each((*testcluster.Node).Stop)
				setPeers(c, c.Nodes...)
				c.Each(func(r *testcluster.Node) { r.Options.ReplicaID, r.Options.Members = 0, nil })
				rollBack := deployWrongDir(c, c.Nodes)

				// The rollback is rolling, so the wrong cluster grants until the right one has a quorum.
				rollBack(c.Nodes[0])
				time.Sleep(2 * election)
				names, between := []string{"a", "b", "c", "d", "fast/a"}, make(map[string]fencing.Token)
				for _, name := range names {
					between[name] = nextToken(c.Nodes[2], name)
				}
				rollBack(c.Nodes[1])
				for i, name := range names {
					require.Greater(t, nextToken(c.Nodes[i%2], name), between[name], name)
				}
			})
		})
	}
}

// The unlisted replicas run all the time, but keep no address from the bootstrap.
func TestTokensGrowAcrossAWrongDirAndAShorterList(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5)).Up().Settle()
		three := withGrace(c).Nodes[:3]
		each(three, func(r *testcluster.Node) { r.Options.Peers = testcluster.Addresses(three...) })
		rollBack := deployWrongDir(c, three)
		between := nextToken(c.Nodes[0], "job")

		each(three, (*testcluster.Node).Stop)
		setPeers(c, c.Nodes...)
		each(three, rollBack)
		c.AwaitHealthy(time.Minute)
		require.Greater(t, nextToken(c.Nodes[0], "job"), between)
	})
}

func TestRollbackWaitsForTheOtherClustersHolders(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := withGrace(testcluster.New(t, testcluster.Peers(5)).Up().Settle())
		rollBack, first := deployWrongDir(c, c.Nodes), c.Nodes[0]
		former := c.Nodes[4].Hold("job")
		held, cancel := former.Context(t.Context())
		defer cancel()
		each(c.Nodes[:3], rollBack)
		awaitSummary(first, "in case an earlier cluster's leases are still running")
		hold := first.Hold("job")
		require.Error(t, held.Err(), "both clusters hold the lock")
		require.Greater(t, hold.Token(), former.Token())
	})
}

// The clock of one replica, which may be wrong, does not move the counter of a cluster that has kept running.
func TestRollingRestartKeepsTheCounter(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		before := nextToken(c.Nodes[0], "job")
		c.Each(restart)
		require.Equal(t, before+1, nextToken(c.Nodes[0], "job"))
	})
}

func TestJoinForbidsABootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3))
		careful := c.Nodes[0]
		careful.Options.Join = true
		c.Start(c.Nodes...)
		time.Sleep(10 * election)
		awaitSummary(careful, careful.Options.Dir+" is empty, no cluster answers at the listed addresses, and Join forbids a bootstrap")
		awaitSummary(c.Nodes[1], careful.Options.Address+": it has Join")

		careful.Options.Join = false
		restart(careful)
		c.AwaitHealthy(time.Minute)
		c.Each(func(r *testcluster.Node) { r.Options.Join = true })
		c.Each(restart)
		careful.Wipe()
		restart(careful)
		c.AwaitHealthy(time.Minute)
	})
}

// Clients have the default TTL, whatever the backup has seen.
func TestRestoreFromPeersWaitsForTheDefaultTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) { r.Options.SessionTTL = 5 * time.Second })
		first, name := c.Up().Settle().Nodes[0], filepath.Join(t.TempDir(), "backup")
		f, err := os.Create(name)
		require.NoError(t, err)
		require.NoError(t, first.Admin().Backup(testenv.Within(t, time.Minute), f))
		require.NoError(t, f.Close())
		withGrace(c).Each(func(r *testcluster.Node) {
			r.Wipe()
			r.Options.Restore = name
		})
		started := time.Now()
		c.Start(c.Nodes...)
		awaitSummary(first, "in case an earlier cluster's leases are still running")
		first.Hold("job")
		require.GreaterOrEqual(t, time.Since(started), quorumlock.DefaultSessionTTL)
	})
}

func TestHostedSessionWaitsForTheGracePeriod(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, started := testcluster.New(t, testcluster.Peers(3), testcluster.WithGrace), time.Now()
		c.Each(func(r *testcluster.Node) { r.Options.Groups = 2 })
		c.Start(c.Nodes...)
		r := c.Nodes[0]
		time.Sleep(3 * election)
		_, _, err := simtest.ServiceCaller(r.Node, &link.Caller{MaxClients: 1}).Open(testenv.Within(t, time.Minute), "worker", 10*time.Second)
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(started), quorumlock.DefaultSessionTTL)
	})
}
