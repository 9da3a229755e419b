package nettest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	narrowPath   = 50 << 10 // bytes a second
	narrowGroups = 16
)

// newNarrowCluster starts five replicas with many groups, behind proxies that buffer what their paths cannot carry. Each holds
// a lock in every group, so it has to renew there.
func newNarrowCluster(t *testing.T) (c *testcluster.Cluster, holds []*quorumlock.Hold) {
	c = testcluster.New(t, testcluster.Members(5))
	c.Each(func(r *testcluster.Node) {
		r.Options.Groups = narrowGroups
		r.Host.SetProxy(&simnet.Proxy{Buffer: 16 << 20})
		r.Host.SetBandwidth(narrowPath)
	})
	c.Up().Settle().Each(func(r *testcluster.Node) {
		for group := range narrowGroups {
			holds = append(holds, r.Hold(nameIn(r.Hostname, group)))
		}
	})
	return c, holds
}

func nameIn(prefix string, group int) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, "/", i); shard.GroupOf(name, narrowGroups) == group {
			return name
		}
	}
}

func TestFloodOfReadsDoesNotCongestThePath(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, holds := newNarrowCluster(t)
		var reads sync.WaitGroup
		defer reads.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 400 { // 40 a second, on each replica and in each group
			c.Each(func(r *testcluster.Node) {
				reads.Go(func() {
					if _, err := r.Sessions(ctx); err != nil {
						t.Error(err)
					}
				})
			})
			time.Sleep(election / 40)
		}
		c.Nodes[0].RequireLocks(2 * election)
		reads.Wait()
		for _, hold := range holds {
			require.NoError(t, hold.Err())
		}
	})
}

// Retries must not keep a path full that has room for the callers' load again.
func TestCongestionEndsWithItsCause(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, _ := newNarrowCluster(t)
		var callers sync.WaitGroup
		defer callers.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.Each(func(r *testcluster.Node) {
			for group := range narrowGroups {
				callers.Go(func() {
					for name := nameIn("job of "+r.Hostname, group); ctx.Err() == nil; time.Sleep(3 * election) {
						if hold, err := r.Acquire(ctx, name); err == nil {
							_ = hold.Release(ctx) // it may be lost
						}
					}
				})
				time.Sleep(election / 16)
			}
		})
		c.Each(func(r *testcluster.Node) { r.Host.SetBandwidth(narrowPath / 3) })
		time.Sleep(30 * election)
		c.Each(func(r *testcluster.Node) { r.Host.SetBandwidth(narrowPath) })
		c.AwaitHealthy(15 * election)
		c.Each(func(r *testcluster.Node) { r.RequireLocks(5 * election) })
	})
}

func TestProposalInFlightIsNotRepeated(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		leader, followers := newProxiedCluster(t).Up().Settle().Roles()
		far := followers[0]
		far.RequireLocks(election)
		far.Host.SetRoundTrip(2 * election)
		time.Sleep(10 * election)
		before := leader.Status().Groups[0].Applied
		for range 5 {
			far.RequireLocks(5 * election)
		}
		require.LessOrEqual(t, leader.Status().Groups[0].Applied-before, uint64(45), "ten requests, and the renewals of three replicas in 20 s")
	})
}

func TestIdleGroupsNeedLittleBandwidth(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5))
		c.Each(func(r *testcluster.Node) { r.Options.Groups = narrowGroups })
		received := func() (bytes int) {
			c.Each(func(r *testcluster.Node) { bytes += r.Host.Stats().Received })
			return bytes
		}
		c.Up().Settle()
		before := received()
		time.Sleep(10 * time.Second)
		require.Less(t, (received()-before)/10, 20_000, "bytes a second, of all replicas")
	})
}

// newSingleReadCluster has so many groups that each may have only one read in flight.
func newSingleReadCluster(t *testing.T, size int, roundTrip time.Duration) *testcluster.Cluster {
	c := testcluster.New(t, testcluster.Members(size))
	c.Each(func(r *testcluster.Node) {
		r.Options.Groups = narrowGroups
		r.Host.SetRoundTrip(roundTrip)
	})
	return c.Up().Settle()
}

// The read that probes a new leader is lost with it. Its timeout follows the round trip to the most distant replica.
func TestLostReadDoesNotBlockItsGroup(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		leader, followers := newSingleReadCluster(t, 5, election/50).Roles()
		reader, heir, distant := followers[0], followers[1], followers[3]
		slowDown(distant, 3*election)
		time.Sleep(5 * election)
		require.NoError(t, leader.Admin().TransferLeadership(testenv.Within(t, 5*election), heir.Status().ReplicaID, 0))
		heir.Host.Crash()
		time.Sleep(4 * election)
		_, err := reader.Describe(testenv.Within(t, election), nameIn("name", 0))
		require.NoError(t, err)
	})
}

// A read takes two round trips, and may wait as long for the one before it. That wait must not count as a lost try.
func TestQueuedReadIsNotTakenForLost(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = election / 10
		_, followers := newSingleReadCluster(t, 3, roundTrip).Roles()
		reader, took := followers[0], make([]time.Duration, 100)
		ctx := testenv.Within(t, time.Minute)
		var reads sync.WaitGroup
		for i := range took {
			reads.Go(func() {
				begun := time.Now()
				if _, err := reader.Describe(ctx, nameIn("name", 0)); err != nil {
					t.Error(err)
				}
				took[i] = time.Since(begun)
			})
			time.Sleep(47 * time.Millisecond)
		}
		reads.Wait()
		require.LessOrEqual(t, slices.Max(took), 4*roundTrip)
	})
}

// A follower that is down has no round trip, and is no part of a quorum.
func TestLeaderDoesNotRepeatProposalsWhileAFollowerIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, followers := newProxiedCluster(t).Up().Settle().Roles()
		leader.RequireLocks(election)
		followers[0].Stop()
		slowDown(leader, 3*election/2)
		time.Sleep(10 * election)
		before := leader.Status().Groups[0].Applied
		for range 5 {
			leader.RequireLocks(10 * election)
		}
		require.LessOrEqual(t, leader.Status().Groups[0].Applied-before, uint64(24), "it takes 19 entries with both followers")
	})
}
