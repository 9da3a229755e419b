package scenarios

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// levels are what must not rise.
type levels struct{ heap, goroutines, snapshot int }

func levelsOf(s *simtest.Sim, nodes map[uint64]*quorumlock.Node) levels {
	synctest.Wait()
	s.Forget()
	return levels{
		heap:       testenv.HeapInUse() - int(s.LogSize()),
		goroutines: runtime.NumGoroutine(),
		snapshot:   len(probe.Look(nodes[1]).Groups[0].Bytes),
	}
}

func requireFlat(t *testing.T, before, after levels) {
	t.Helper()
	t.Logf("before: %+v; after: %+v", before, after)
	require.Less(t, after.heap-before.heap, 1<<20)
	require.LessOrEqual(t, after.goroutines, before.goroutines)
	require.LessOrEqual(t, after.snapshot, before.snapshot+64, "the numbers in it grow, and no more")
}

// Sessions that were opened, held a lock and were closed leave nothing, once the
// timers of their leases have run out.
func TestClosedSessionsCostNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		sessions := func(n int) {
			for i := range n {
				ctx := t.Context() // soon would keep a context until the end of the test
				own, err := nodes[uint64(i%5)+1].OpenSession(ctx)
				require.NoError(t, err)
				_, err = own.Acquire(ctx, fmt.Sprint("job ", i%100)) // names keep the room of their pages
				require.NoError(t, err)
				require.NoError(t, own.Close(ctx))
			}
			simtest.Elapse(5 * time.Minute)
		}
		sessions(testenv.Sized(t, 500, 100))
		before := levelsOf(s, nodes)
		sessions(testenv.Sized(t, 10_000, 500))
		requireFlat(t, before, levelsOf(s, nodes))
	})
}

// Waiters that give up, a thousand at once, leave nothing in a line whose holder stays.
func TestCancelledWaitersCostNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		held, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		var cancelled atomic.Int64
		waiters := func(n int) {
			for range n / 1000 {
				ctx, cancel := context.WithCancel(t.Context())
				var calls sync.WaitGroup
				for i := range 1000 {
					calls.Go(func() {
						if _, err := nodes[uint64(i%5)+1].Acquire(ctx, "job"); errors.Is(err, context.Canceled) && errors.Is(err, quorumlock.ErrHeld) {
							cancelled.Add(1)
						}
					})
				}
				synctest.Wait()
				simtest.AwaitWaiters(t, nodes[2], "job", 1000)
				cancel()
				calls.Wait()
				simtest.Elapse(time.Second)
				simtest.AwaitWaiters(t, nodes[2], "job", 0)
			}
		}
		waiters(2000)
		before := levelsOf(s, nodes)
		n := testenv.Sized(t, 100_000, 1000)
		waiters(n)
		require.EqualValues(t, 2000+n, cancelled.Load())
		requireFlat(t, before, levelsOf(s, nodes))
		require.NoError(t, held.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// Losses of the leader, of a link for longer than the session lasts, and of the
// majority leave nothing once they are over.
func TestLossesCostNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		losses := func(n int) {
			for i := range n {
				id := uint64(i%5) + 1
				held, err := nodes[id].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				switch i % 3 {
				case 0:
					s.MoveLeader()
				case 1:
					s.Cut(id)
				case 2:
					s.Cut(1, 2, 3)
				}
				if i%3 == 0 {
					require.NoError(t, held.Release(simtest.Soon(t)))
				} else {
					simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
					require.ErrorIs(t, held.Err(), quorumlock.ErrLost)
				}
				s.Heal()
				simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
				simtest.GoesOn(t, nodes)
			}
			simtest.Settled(t, nodes)
		}
		losses(testenv.Sized(t, 15, 3))
		before := levelsOf(s, nodes)
		losses(testenv.Sized(t, 100, 3))
		requireFlat(t, before, levelsOf(s, nodes))
	})
}
