package quorumlock

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
)

// Replicas that are stopped together, or one after the other, or where others were down
// before, all end soon and without an error, though the last ones have no majority; once they
// are started again, what they held is free.
func TestShutdownOfAll(t *testing.T) {
	for name, c := range map[string]struct {
		down     int
		together bool
	}{"together": {0, true}, "one after the other": {0, false}, "two are down": {2, true}, "two are down, one after the other": {2, false}} {
		t.Run(name+", simulated", func(t *testing.T) {
			inSimWith(t, func(o *Options, _ func() time.Duration) { brisk(o) },
				func(t *testing.T, _ *sim, nodes map[uint64]*Node, _ func(time.Duration)) {
					start := time.Now()
					shutDownHolders(t, nodes, c.down, c.together)
					require.Less(t, time.Since(start), 15*time.Second)
				})
		})
		t.Run(name, func(t *testing.T) {
			if c.down > 0 {
				skipSlow(t)
			}
			// With a TTL of an hour no end of a lease explains that they end in time.
			c, down, together := newCluster(t, brisk, func(o *Options) { o.SessionTTL = time.Hour }), c.down, c.together
			shutDownHolders(t, c.nodes, down, together)
			all := c.ids()
			c.openNodes(all...)
			for _, id := range all {
				require.NoError(t, c.node(id).Ready(soon(t)))
			}
			for _, id := range all {
				_, err := c.node(all[0]).TryAcquire(soon(t), fmt.Sprint("held by ", id))
				require.NoError(t, err)
			}
		})
	}
}

// shutDownHolders acquires a lock on each node, crashes the first down of them, and shuts down the rest.
func shutDownHolders(t *testing.T, nodes map[uint64]*Node, down int, together bool) {
	all := slices.Sorted(maps.Keys(nodes))
	for _, id := range all {
		acquired(t, nodes[id], fmt.Sprint("held by ", id))
	}
	for _, id := range all[:down] {
		require.NoError(t, nodes[id].Close())
	}
	var ending sync.WaitGroup
	for _, id := range all[down:] {
		ending.Go(func() {
			if err := nodes[id].Shutdown(canceled(t, patience)); err != nil {
				t.Errorf("replica %d: %v", id, err)
			}
		})
		if !together {
			ending.Wait()
		}
	}
	ending.Wait()
}

// A replica that is only cut off for a while gets its releases through.
func TestShutdownWaitsForACutToEnd(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		_, err := nodes[1].Acquire(soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		ended := make(chan error, 1)
		go func() { ended <- nodes[1].Shutdown(soon(t)) }()
		elapse(6 * time.Second)
		select {
		case err := <-ended:
			t.Fatalf("ended while it was cut off: %v", err)
		default:
		}
		s.Heal()
		require.NoError(t, <-ended)
		_, err = nodes[2].TryAcquire(soon(t), "job")
		require.NoError(t, err)
	})
}

// After the TTL there is nothing to wait for: the lock is free without its holder's word.
func TestShutdownEndsWithTheLease(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		_, err := nodes[1].Acquire(soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		start := time.Now()
		require.NoError(t, nodes[1].Shutdown(soon(t)))
		require.InDelta(t, DefaultSessionTTL+DefaultElectionTimeout, time.Since(start), float64(time.Second))
		_, err = nodes[2].TryAcquire(soon(t), "job")
		require.NoError(t, err)
	})
}

// A leader that ends hands over to whoever has the log, and not to those that are behind.
func TestShutdownHandsOverToWhoIsUpToDate(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		require.NoError(t, nodes[1].Admin().TransferLeadership(soon(t), 1))
		s.Alter(func() {
			for _, id := range []uint64{2, 3, 5} {
				s.Replicas[id].Paused = true
			}
		})
		_, err := nodes[1].Acquire(soon(t), "job")
		require.NoError(t, err)
		synctest.Wait() // replica 4 has applied it as well
		require.NoError(t, nodes[1].Shutdown(soon(t)))
		s.Alter(func() {
			require.Equal(t, uint64(4), s.Leader)
			for _, r := range s.Replicas {
				r.Paused = false
			}
		})
	})
}

// The engine knows which followers are there, and which of them are behind.
func TestSuccessors(t *testing.T) {
	c := newCluster(t, brisk)
	followers := c.followers()
	behind, dead, well := followers[0], followers[1], followers[2]
	for id := range c.nodes {
		if id != behind {
			c.faults.CutOneWay(id, behind) // so it is heard, and hears nothing
		}
	}
	c.closeNodes(dead)
	eventually(t, "they are told apart", func() bool {
		leader, _ := XEngine(c.node(well), 0).Leader()
		n := c.node(leader)
		if n == nil || n.Do(soon(t), "job", func(context.Context, fencing.Token) error { return nil }) != nil {
			return false
		}
		next := XEngine(n, 0).Successors()
		return len(next) == 3 && next[2] == behind
	})
}

// A goodbye counts for the life that said it: who is back counts again.
func TestGoodbyeIsOfOneIncarnation(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		require.NoError(t, nodes[5].Shutdown(soon(t)))
		require.Equal(t, map[uint64]bool{5: true}, XHost(nodes[1]).Departed())
		nodes[5] = s.open(t, s.options(5))
		synctest.Wait()
		require.False(t, XHost(nodes[1]).Departed()[5])
	})
}
