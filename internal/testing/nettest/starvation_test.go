package nettest

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// The followers are starved a little, so that the leader finds no heir and they wait for its heartbeats.
func TestFollowerReadsThroughAStarvedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, delays := newCluster(t, newNetwork(), "production", 3), make(map[*replica]*atomic.Int64)
		c.each(func(r *replica) {
			delay := new(atomic.Int64)
			delays[r] = delay
			r.host.SetRoundTrip(election / 20)
			probe.InstallSchedulingDelay(&r.options, func() time.Duration { return time.Duration(delay.Load()) })
		})
		leader, followers := c.up().roles()
		c.each(func(r *replica) { delays[r].Store(int64(30 * time.Millisecond)) })
		time.Sleep(5 * election)
		delays[leader].Store(int64(election / 3))
		time.Sleep(3 * election)

		thawed := make(chan struct{})
		go func() {
			defer close(thawed)
			for range 40 {
				leader.host.Freeze(true)
				time.Sleep(election / 3)
				leader.host.Freeze(false)
				time.Sleep(time.Millisecond)
			}
		}()
		defer func() { <-thawed }()
		for range 5 {
			require.NoError(t, probe.Engine(followers[0].Node, 0).Barrier(t.Context()))
		}
	})
}
