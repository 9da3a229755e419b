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
)

// withGrace has a bootstrap wait for former leases, as it does in production.
func (c *cluster) withGrace() *cluster {
	c.each(func(r *replica) { r.grace = true })
	return c
}

func (r *replica) token(name string) fencing.Token {
	r.t.Helper()
	hold := r.hold(name)
	require.NoError(r.t, hold.Release(r.within(time.Minute)))
	return hold.Token()
}

func (r *replica) awaitSummary(text string) {
	r.t.Helper()
	await(r.t, 15*election, func() error {
		if s := r.Status(); !strings.Contains(s.Health.Summary, text) || s.Ready || s.Health.Level != quorumlock.HealthStarting {
			return fmt.Errorf("%s says %q, and not %q", r.name, s.Health, text)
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
				c, started := newCluster(t, newNetwork(), "production", tc.size).withGrace(), time.Now()
				c.each(func(r *replica) { r.options.SessionTTL = tc.ttl })
				c.each((*replica).start)
				r := c.replicas[0]
				r.awaitSummary("in case an earlier cluster's leases are still running")
				require.ErrorContains(t, r.Ready(r.within(election)), "in case an earlier cluster's leases are still running")
				r.hold("job")
				require.GreaterOrEqual(t, time.Since(started), tc.grace)
				require.Less(t, time.Since(started), tc.grace+election/2, "discovery and the election count towards the wait")
			})
		})
	}
}

// Two of three former voters go on behind a partition while a majority of the longer list is empty.
func TestBootstrapCountsFromTheLastEmptyDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		former, empty := c.replicas[:2], c.replicas[2:]
		c.list(c.replicas[:3]...)
		c.part(3).up()
		c.withGrace().list(c.replicas...)
		var heals []func()
		for _, r := range empty {
			heals = append(heals, c.net.Partition(r.host, former[0].host), c.net.Partition(r.host, former[1].host))
			r.wipe()
			r.start()
		}
		time.Sleep(quorumlock.DefaultSessionTTL)
		former[0].requireLocks(10 * election)
		renewed := time.Now()
		c.part(2).each((*replica).wipe)
		c.part(2).each((*replica).start)
		for _, heal := range heals {
			heal()
		}
		empty[0].hold("job")
		require.GreaterOrEqual(t, time.Since(renewed), quorumlock.DefaultSessionTTL)
	})
}

func TestRestartDoesNotEndTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, started := newCluster(t, newNetwork(), "production", 3).withGrace(), time.Now()
		c.each((*replica).start)
		c.each(func(r *replica) { r.awaitSummary("in case an earlier cluster's leases are still running") })
		late := c.replicas[0]
		late.stop()
		late.start()
		late.hold("job")
		require.GreaterOrEqual(t, time.Since(started), quorumlock.DefaultSessionTTL)
		require.Less(t, time.Since(started), quorumlock.DefaultSessionTTL+2*election, "another replica's wait counts for it")
	})
}

// deployWrongDir founds another cluster at these addresses. Its result restarts a replica with its former directory.
func (c *cluster) deployWrongDir() (rollBack func(*replica)) {
	right := make(map[*replica]string)
	c.each(func(r *replica) {
		right[r] = r.options.Dir
		r.wipe()
	})
	c.up()
	return func(r *replica) {
		r.stop()
		r.options.Dir = right[r]
		r.start()
	}
}

func TestTokensGrowAcrossAWrongDir(t *testing.T) {
	for _, first := range []string{"Peers", "Members"} {
		t.Run("bootstrapped from "+first, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 3)
				c.each(func(r *replica) { r.options.Groups = 2 })
				if first == "Members" {
					c.byMembers()
				}
				c.up().each((*replica).stop)
				c.list(c.replicas...)
				c.each(func(r *replica) { r.options.ReplicaID, r.options.Members = 0, nil })
				rollBack := c.deployWrongDir()

				// The rollback is rolling, so the wrong cluster grants until the right one has a quorum.
				rollBack(c.replicas[0])
				time.Sleep(2 * election)
				names, between := []string{"a", "b", "c", "d", "fast/a"}, make(map[string]fencing.Token)
				for _, name := range names {
					between[name] = c.replicas[2].token(name)
				}
				rollBack(c.replicas[1])
				for i, name := range names {
					require.Greater(t, c.replicas[i%2].token(name), between[name], name)
				}
			})
		})
	}
}

// The unlisted replicas run all the time, but keep no address from the bootstrap.
func TestTokensGrowAcrossAWrongDirAndAShorterList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).up()
		three := c.part(3).withGrace()
		three.list(three.replicas...)
		rollBack := three.deployWrongDir()
		between := c.replicas[0].token("job")

		three.each((*replica).stop)
		c.list(c.replicas...)
		three.each(rollBack)
		c.awaitHealthy(time.Minute)
		require.Greater(t, c.replicas[0].token("job"), between)
	})
}

func TestRollbackWaitsForTheOtherClustersHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).up().withGrace()
		rollBack, first := c.deployWrongDir(), c.replicas[0]
		former := c.replicas[4].hold("job")
		held, cancel := former.Context(t.Context())
		defer cancel()
		c.part(3).each(rollBack)
		first.awaitSummary("in case an earlier cluster's leases are still running")
		hold := first.hold("job")
		require.Error(t, held.Err(), "both clusters hold the lock")
		require.Greater(t, hold.Token(), former.Token())
	})
}

// The clock of one replica, which may be wrong, does not move the counter of a cluster that has kept running.
func TestRollingRestartKeepsTheCounter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3).up()
		before := c.replicas[0].token("job")
		c.each((*replica).restart)
		require.Equal(t, before+1, c.replicas[0].token("job"))
	})
}

func TestJoinForbidsABootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		careful := c.replicas[0]
		careful.options.Join = true
		c.each((*replica).start)
		time.Sleep(10 * election)
		careful.awaitSummary(careful.options.Dir + " is empty, no cluster answers at the listed addresses, and Join forbids a bootstrap")
		c.replicas[1].awaitSummary(careful.options.Address + ": it has Join")

		careful.options.Join = false
		careful.restart()
		c.awaitHealthy(time.Minute)
		c.each(func(r *replica) { r.options.Join = true })
		c.each((*replica).restart)
		careful.wipe()
		careful.restart()
		c.awaitHealthy(time.Minute)
	})
}

// Clients have the default TTL, whatever the backup has seen.
func TestRestoreFromPeersWaitsForTheDefaultTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		c.each(func(r *replica) { r.options.SessionTTL = 5 * time.Second })
		first, name := c.up().replicas[0], filepath.Join(t.TempDir(), "backup")
		f, err := os.Create(name)
		require.NoError(t, err)
		require.NoError(t, first.Admin().Backup(first.within(time.Minute), f))
		require.NoError(t, f.Close())
		c.withGrace().each(func(r *replica) {
			r.wipe()
			r.options.Restore = name
		})
		started := time.Now()
		c.each((*replica).start)
		first.awaitSummary("in case an earlier cluster's leases are still running")
		first.hold("job")
		require.GreaterOrEqual(t, time.Since(started), quorumlock.DefaultSessionTTL)
	})
}

func TestHostedSessionWaitsForTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, started := newCluster(t, newNetwork(), "production", 3).withGrace(), time.Now()
		c.each(func(r *replica) { r.options.Groups = 2 })
		c.each((*replica).start)
		r := c.replicas[0]
		time.Sleep(3 * election)
		_, _, err := link.HostSessions(r.Node, &link.Caller{MaxClients: 1}).Open(r.within(time.Minute), "worker", 10*time.Second)
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(started), quorumlock.DefaultSessionTTL)
	})
}
