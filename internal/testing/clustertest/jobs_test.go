package clustertest

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// Every replica claims every tick of a job in order, as schedulers do, while the
// leader dies twice and the dead are opened again: each tick is won once, and those
// that nobody won went down with a node that had asked for them.
//
// dkron#541, #998 and robfig/cron#417, #501 are about scheduled jobs that run more than once when there are several
// instances.
func TestTicksAcrossLeaderChangesAndRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ticks = 180
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(time.Millisecond) }) // so that leaders die amid claims
		var mu sync.Mutex
		won := map[int64]int{}
		lost := map[int64]bool{}
		come := map[int64]chan struct{}{ticks / 3: make(chan struct{}), 2 * ticks / 3: make(chan struct{})} // closed when that tick was claimed
		once := map[int64]*sync.Once{ticks / 3: new(sync.Once), 2 * ticks / 3: new(sync.Once)}
		claim := func(id uint64, n *quorumlock.Node, from int64) {
			for tick := from; tick < ticks; tick++ {
				ok, err := n.ClaimTick(simtest.Soon(t), "nightly", tick)
				mu.Lock()
				switch {
				case err != nil:
					lost[tick] = true
				case ok:
					won[tick]++
				}
				mu.Unlock()
				if err != nil {
					if !errors.Is(err, quorumlock.ErrClosed) {
						t.Errorf("replica %d, tick %d: %v", id, tick, err)
					}
					return
				}
				if come[tick] != nil { // it may have been won by who died before it heard so
					once[tick].Do(func() { close(come[tick]) })
				}
			}
		}
		var wg sync.WaitGroup
		for _, id := range c.IDs() {
			n := c.Replica(id).Node
			wg.Go(func() { claim(id, n, 0) })
		}
		<-come[ticks/3]
		dead := c.LeaderID()
		c.StopReplicas(dead)
		<-come[2*ticks/3]
		second := c.LeaderID()
		c.StopReplicas(second)
		c.StartReplicas(dead, second)
		for _, id := range []uint64{dead, second} {
			n := c.Replica(id).Node
			wg.Go(func() { claim(id, n, 0) }) // a restarted one begins anew
		}
		wg.Wait()
		for tick := range int64(ticks) {
			require.LessOrEqual(t, won[tick], 1, "tick %d", tick)
			require.True(t, won[tick] == 1 || lost[tick], "tick %d was won by nobody, and no node died with it", tick)
		}
		for _, id := range c.IDs() {
			jobs, err := c.Replica(id).Jobs(simtest.Soon(t), "")
			require.NoError(t, err)
			require.Len(t, jobs, 1)
			require.EqualValues(t, ticks-1, jobs[0].Tick, "on replica %d", id)
		}
		ok, err := c.Replica(dead).ClaimTick(simtest.Soon(t), "nightly", ticks-1)
		require.NoError(t, err)
		require.False(t, ok)
	})
}
