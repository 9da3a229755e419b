package locktest_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// noElection is less than the shortest time after which a follower campaigns by itself, counted from the leader's last heartbeat.
const noElection = quorumlock.DefaultElectionTimeout / 4

// settledCluster has its groups led by these replicas. Replica 2 is the first transfer target of replica 1, and 1 that of 2.
func settledCluster(t *testing.T, leaders ...uint64) *locktest.Cluster {
	c := newSimulatedCluster(t, locktest.Config{Options: func(o *quorumlock.Options) {
		productionTimeouts(o)
		o.Groups = len(leaders)
	}})
	for group, id := range leaders {
		require.NoError(t, c.Node(id).Admin().TransferLeadership(soon(t), id, group))
	}
	time.Sleep(2 * quorumlock.DefaultElectionTimeout)
	synctest.Wait()
	return c
}

// The offsets put the target's shutdown before, into and after the transfer, which slow syncs stretch over some milliseconds.
func TestLeaderAndTargetShutDownTogether(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	offsets := []time.Duration{2 * ms, -ms, 0, 4 * ms, 6 * ms, 8 * ms, 12 * ms, 30 * ms}
	for _, leaders := range [][]uint64{{1}, {1, 2, 1}} {
		for _, offset := range offsets[:testenv.Sized(t, len(offsets), 1)] {
			t.Run(fmt.Sprintf("leaders %v, target after %v", leaders, offset), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := settledCluster(t, leaders...)
					for _, id := range c.Replicas() {
						c.SlowDisk(id, ms)
					}
					begun := time.Now()
					var all sync.WaitGroup
					for id, after := range map[uint64]time.Duration{1: ms, 2: ms + offset} {
						all.Go(func() {
							time.Sleep(after)
							assert.NoError(t, c.Node(id).Shutdown(soon(t)))
						})
					}
					all.Wait()
					requireLedBySurvivors(t, c, 1, 2)
					require.Less(t, time.Since(begun), noElection)
				})
			})
		}
	}
}

// A target that stops without a goodbye is passed over before the leader leaves.
func TestShutdownPassesOverACrashedTarget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := settledCluster(t, 1)
		require.NoError(t, c.Crash(2))
		require.NoError(t, c.Node(1).Shutdown(soon(t)))
		ended := time.Now()
		requireLedBySurvivors(t, c, 1, 2)
		require.Less(t, time.Since(ended), noElection)
	})
}

// requireLedBySurvivors waits until every group is led by a replica that stays.
func requireLedBySurvivors(t *testing.T, c *locktest.Cluster, gone ...uint64) {
	t.Helper()
	orphaned := func(g quorumlock.GroupStatus) bool { return g.Leader == 0 || slices.Contains(gone, g.Leader) }
	for ctx := soon(t); slices.ContainsFunc(c.Node(5).Status().Groups, orphaned); time.Sleep(time.Millisecond) {
		require.NoError(t, ctx.Err())
	}
}
