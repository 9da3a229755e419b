package scenarios

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A replica that is only cut off for a while gets its releases through.
func TestShutdownWaitsForACutToEnd(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		ended := make(chan error, 1)
		go func() { ended <- nodes[1].Shutdown(simtest.Soon(t)) }()
		simtest.Elapse(6 * time.Second)
		select {
		case err := <-ended:
			t.Fatalf("ended while it was cut off: %v", err)
		default:
		}
		s.Heal()
		require.NoError(t, <-ended)
		_, err = nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err)
	})
}

// After the TTL there is nothing to wait for: the lock is free without its holder's word.
func TestShutdownEndsWithTheLease(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		start := time.Now()
		require.NoError(t, nodes[1].Shutdown(simtest.Soon(t)))
		require.InDelta(t, quorumlock.DefaultSessionTTL+quorumlock.DefaultElectionTimeout, time.Since(start), float64(time.Second))
		_, err = nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err)
	})
}

// A leader that ends hands over to whoever has the log, and not to those that are behind.
func TestShutdownHandsOverToWhoIsUpToDate(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.NoError(t, nodes[1].Admin().TransferLeadership(simtest.Soon(t), 1))
		s.Alter(func() {
			for _, id := range []uint64{2, 3, 5} {
				s.Replicas[id].Paused = true
			}
		})
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		synctest.Wait() // replica 4 has applied it as well
		require.NoError(t, nodes[1].Shutdown(simtest.Soon(t)))
		s.Alter(func() {
			require.Equal(t, uint64(4), s.Leader)
			for _, r := range s.Replicas {
				r.Paused = false
			}
		})
	})
}

// A goodbye counts for the life that said it: who is back counts again.
func TestGoodbyeIsOfOneIncarnation(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.NoError(t, nodes[5].Shutdown(simtest.Soon(t)))
		require.Equal(t, map[uint64]bool{5: true}, probe.Host(nodes[1]).LeftGracefully())
		nodes[5] = s.Open(t, s.Options(5))
		synctest.Wait()
		require.False(t, probe.Host(nodes[1]).LeftGracefully()[5])
	})
}
