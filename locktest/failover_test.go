package locktest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// These tests hold the failover times of the real engine at default options, on a simulated clock.

// productionTimeouts replaces locktest's short defaults. It also delays the start by a fraction of a tick: replicas
// whose timers fire in the same nanosecond split their votes far more often than real ones.
func productionTimeouts(o *quorumlock.Options) {
	o.ElectionTimeout, o.SessionTTL = quorumlock.DefaultElectionTimeout, quorumlock.DefaultSessionTTL
	time.Sleep(time.Duration(o.ReplicaID) * 7 * time.Millisecond)
}

func TestFailoverTimes(t *testing.T) {
	t.Parallel()
	crash := func(t *testing.T, c *locktest.Cluster, id uint64) { require.NoError(t, c.Crash(id)) }
	restart := func(t *testing.T, c *locktest.Cluster, id uint64) {
		crash(t, c, id)
		require.NoError(t, c.Restart(id))
	}
	shutdown := func(t *testing.T, c *locktest.Cluster, id uint64) { require.NoError(t, c.Node(id).Shutdown(soon(t))) }
	for _, tt := range []struct {
		name    string
		stop    func(t *testing.T, c *locktest.Cluster, holder uint64)
		acquire string
		within  time.Duration
	}{
		{"free lock after a crash", crash, "free", 1500 * time.Millisecond},
		{"held lock after a crash", crash, "held", quorumlock.DefaultSessionTTL},
		{"held lock after a restart", restart, "held", quorumlock.DefaultSessionTTL / 3},
		{"held lock after a shutdown", shutdown, "held", 100 * time.Millisecond},
	} {
		for role, offset := range map[string]uint64{"the leader": 0, "a follower": 1} {
			t.Run(tt.name+" of "+role, func(t *testing.T) {
				if offset > 0 {
					testenv.SkipSlow(t)
				}
				synctest.Test(t, func(t *testing.T) {
					c := newSimulatedCluster(t, locktest.Config{Options: productionTimeouts})
					leader, err := c.Leader(soon(t))
					require.NoError(t, err)
					holder, next := (leader+offset-1)%5+1, (leader+1)%5+1
					before, err := c.Node(holder).Acquire(soon(t), "held")
					require.NoError(t, err)
					synctest.Wait()

					stopped := time.Now()
					tt.stop(t, c, holder)
					after, err := c.Node(next).Acquire(soon(t), tt.acquire)
					require.NoError(t, err)
					t.Logf("granted after %v", time.Since(stopped))
					require.Less(t, time.Since(stopped), tt.within)
					require.Greater(t, after.Token(), before.Token())
				})
			})
		}
	}
}
