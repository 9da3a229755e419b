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
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/simnet"
)

const (
	narrowPath   = 50 << 10 // bytes a second
	narrowGroups = 16
)

// newNarrowCluster starts five replicas with many groups, behind proxies that buffer what their paths cannot carry. Each holds
// a lock in every group, so it has to renew there.
func newNarrowCluster(t *testing.T) (c *cluster, holds []*quorumlock.Hold) {
	c = newCluster(t, newNetwork(), "production", 5).byMembers()
	c.each(func(r *replica) {
		r.options.Groups = narrowGroups
		r.host.SetProxy(&simnet.Proxy{Buffer: 16 << 20})
		r.host.SetBandwidth(narrowPath)
	})
	c.up().each(func(r *replica) {
		for group := range narrowGroups {
			holds = append(holds, r.hold(nameIn(r.name, group)))
		}
	})
	return c, holds
}

func nameIn(prefix string, group int) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, "/", i); lab.GroupOf(name, narrowGroups) == group {
			return name
		}
	}
}

func TestFloodOfReadsDoesNotCongestThePath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, holds := newNarrowCluster(t)
		var reads sync.WaitGroup
		defer reads.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 400 { // 40 a second, on each replica and in each group
			c.each(func(r *replica) {
				reads.Go(func() {
					if _, err := r.Sessions(ctx); err != nil {
						t.Error(err)
					}
				})
			})
			time.Sleep(election / 40)
		}
		c.replicas[0].requireLocks(2 * election)
		reads.Wait()
		for _, hold := range holds {
			require.NoError(t, hold.Err())
		}
	})
}

// Retries must not keep a path full that has room for the callers' load again.
func TestCongestionEndsWithItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newNarrowCluster(t)
		var callers sync.WaitGroup
		defer callers.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.each(func(r *replica) {
			for group := range narrowGroups {
				callers.Go(func() {
					for name := nameIn("job of "+r.name, group); ctx.Err() == nil; time.Sleep(3 * election) {
						if hold, err := r.Acquire(ctx, name); err == nil {
							_ = hold.Release(ctx) // it may be lost
						}
					}
				})
				time.Sleep(election / 16)
			}
		})
		c.each(func(r *replica) { r.host.SetBandwidth(narrowPath / 3) })
		time.Sleep(30 * election)
		c.each(func(r *replica) { r.host.SetBandwidth(narrowPath) })
		c.awaitHealthy(15 * election)
		c.each(func(r *replica) { r.requireLocks(5 * election) })
	})
}

func TestProposalInFlightIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, followers := newProxiedCluster(t).up().roles()
		far := followers[0]
		far.requireLocks(election)
		far.host.SetRoundTrip(2 * election)
		time.Sleep(10 * election)
		before := leader.Status().Groups[0].Applied
		for range 5 {
			far.requireLocks(5 * election)
		}
		require.LessOrEqual(t, leader.Status().Groups[0].Applied-before, uint64(45), "ten requests, and the renewals of three replicas in 20 s")
	})
}

func TestIdleGroupsNeedLittleBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).byMembers()
		c.each(func(r *replica) { r.options.Groups = narrowGroups })
		received := func() (bytes int) {
			c.each(func(r *replica) { bytes += r.host.Stats().Received })
			return bytes
		}
		c.up()
		before := received()
		time.Sleep(10 * time.Second)
		require.Less(t, (received()-before)/10, 20_000, "bytes a second, of all replicas")
	})
}
