package nettest

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The followers are starved a little, so that the leader finds no heir and they wait for its heartbeats.
func TestFollowerReadsThroughAStarvedLeader(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, delays := testcluster.New(t, testcluster.Peers(3)), make(map[*testcluster.Node]*atomic.Int64)
		c.Each(func(r *testcluster.Node) {
			delay := new(atomic.Int64)
			delays[r] = delay
			r.Host.SetRoundTrip(election / 20)
			probe.InstallSchedulingDelay(&r.Options, func() time.Duration { return time.Duration(delay.Load()) })
		})
		leader, followers := c.Up().Settle().Roles()
		c.Each(func(r *testcluster.Node) { delays[r].Store(int64(30 * time.Millisecond)) })
		time.Sleep(5 * election)
		delays[leader].Store(int64(election / 3))
		time.Sleep(3 * election)

		thawed := make(chan struct{})
		go func() {
			defer close(thawed)
			for range 40 {
				leader.Host.Freeze(true)
				time.Sleep(election / 3)
				leader.Host.Freeze(false)
				time.Sleep(time.Millisecond)
			}
		}()
		defer func() { <-thawed }()
		for range 5 {
			require.NoError(t, probe.Engine(followers[0].Node, 0).Barrier(t.Context()))
		}
	})
}
