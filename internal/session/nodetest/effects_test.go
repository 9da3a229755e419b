package session_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Every batch is a renewal. Few of them visit a thousand other sessions, and these lag by little.
func TestBatchesSeldomExtendManySessions(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const batches, apart = 100, 100 * time.Microsecond
		n, idle := nodes[1], make([]*quorumlock.Session, 1000)
		var all sync.WaitGroup
		for i := range idle {
			all.Go(func() {
				var err error
				if idle[i], err = n.OpenSession(simtest.Soon(t)); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		simtest.Acquired(t, n, "job")
		trusted := func() time.Duration { return session.ProbeLeaseExpiry(door.Session(idle[0])) }
		first, start, extended := trusted(), time.Now(), 0
		for range batches {
			before := trusted()
			simtest.Elapse(apart)
			_, err := n.TryAcquire(simtest.Soon(t), "job")
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			if trusted() != before {
				extended++
			}
		}
		require.LessOrEqual(t, extended, batches/10)
		require.InDelta(t, time.Since(start), trusted()-first, float64(3*time.Millisecond))
	})
}
