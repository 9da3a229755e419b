package clustertest

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Replicas that are stopped together, or one after the other, or where others were down
// before, all end soon and without an error, though the last ones have no majority; once they
// are started again, what they held is free.
func TestShutdownOfAll(t *testing.T) {
	for name, c := range map[string]struct {
		down     int
		together bool
	}{"together": {0, true}, "one after the other": {0, false}, "two are down": {2, true}, "two are down, one after the other": {2, false}} {
		t.Run(name, func(t *testing.T) {
			if c.down > 0 {
				testenv.SkipSlow(t)
			}
			synctest.Test(t, func(t *testing.T) {
				// With a TTL of an hour no end of a lease explains that they end in time.
				c, down, together := testcluster.New(t, testcluster.Members(5), simtest.Brisk, func(o *quorumlock.Options) { o.SessionTTL = time.Hour }).Up(), c.down, c.together
				start := time.Now()
				shutDownHolders(t, c.ByID(), down, together)
				require.Less(t, time.Since(start), 15*time.Second)
				all := c.IDs()
				c.StartReplicas(all...)
				for _, id := range all {
					require.NoError(t, c.Replica(id).Ready(simtest.Soon(t)))
				}
				for _, id := range all {
					_, err := c.Replica(all[0]).TryAcquire(simtest.Soon(t), fmt.Sprint("held by ", id))
					require.NoError(t, err)
				}
			})
		})
	}
}

// shutDownHolders acquires a lock on each node, crashes the first down of them, and shuts down the rest.
func shutDownHolders(t *testing.T, nodes map[uint64]*quorumlock.Node, down int, together bool) {
	all := slices.Sorted(maps.Keys(nodes))
	for _, id := range all {
		simtest.Acquired(t, nodes[id], fmt.Sprint("held by ", id))
	}
	for _, id := range all[:down] {
		require.NoError(t, nodes[id].Close())
	}
	var ending sync.WaitGroup
	for _, id := range all[down:] {
		ending.Go(func() {
			if err := nodes[id].Shutdown(testenv.Within(t, testenv.Patience)); err != nil {
				t.Errorf("replica %d: %v", id, err)
			}
		})
		if !together {
			ending.Wait()
		}
	}
	ending.Wait()
}
