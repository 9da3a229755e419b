package scenarios

import (
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestATickIsClaimedOnce(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s.Alter(func() {
			s.Faults = simlog.Faults{Drop: 0.2, Duplicate: 0.3, Late: 0.2, Snapshot: 0.05, Delay: 100 * time.Millisecond}
		})
		var mu sync.Mutex
		won := map[int64]int{}
		var wg sync.WaitGroup
		for _, n := range nodes {
			for k := range int64(20) {
				wg.Go(func() {
					for _, tick := range []int64{k, k - 3} {
						ok, err := n.ClaimTick(simtest.Soon(t), "nightly", tick)
						mu.Lock()
						if err == nil && ok {
							won[tick]++
						}
						mu.Unlock()
					}
				})
			}
		}
		wg.Wait()
		for tick, n := range won {
			require.Equal(t, 1, n, "tick %d", tick)
		}
		require.Equal(t, 1, won[19], "someone has the last one")
		jobs, err := nodes[1].Jobs(simtest.Soon(t), "nigh")
		require.NoError(t, err)
		require.Len(t, jobs, 1)
		require.Equal(t, int64(19), jobs[0].Tick)
	})
}

func TestTicksOnlyGrow(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		claim := func(id uint64, tick int64) bool {
			ok, err := nodes[id].ClaimTick(simtest.Soon(t), "job", tick)
			require.NoError(t, err)
			return ok
		}
		require.True(t, claim(1, math.MinInt64))
		require.False(t, claim(2, math.MinInt64))
		require.True(t, claim(2, 10))
		require.False(t, claim(1, 9), "what is past stays past")
		require.NoError(t, nodes[2].Close())
		require.False(t, claim(1, 10), "also when who claimed it is gone")
		require.NoError(t, nodes[3].Admin().ForgetJob(simtest.Soon(t), "job"))
		require.ErrorIs(t, nodes[3].Admin().ForgetJob(simtest.Soon(t), "job"), quorumlock.ErrNotHeld)
		require.True(t, claim(1, 10))
		_, err := nodes[1].ClaimTick(simtest.Soon(t), "", 1)
		require.ErrorIs(t, err, simtest.Invalid("name"))
	})
}

// HandOver grants the lock to the chosen waiter, and the others keep their places.
//
// The review of kubernetes/kubernetes#16830 notes that there is no way to list the standby candidates or to force a
// failover.
func TestHandOverGoesToTheChosenOne(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "lead")
		require.NoError(t, err)
		got := make(map[uint64]chan *quorumlock.Hold)
		for _, id := range []uint64{2, 3, 4} {
			got[id] = make(chan *quorumlock.Hold, 1)
			go func() {
				if h, err := nodes[id].Acquire(t.Context(), "lead"); err == nil {
					got[id] <- h
				}
			}()
			synctest.Wait()
		}
		info, err := nodes[5].Describe(simtest.Soon(t), "lead")
		require.NoError(t, err)
		require.ErrorIs(t, h.HandOver(simtest.Soon(t), h.Session().ID()), quorumlock.ErrNoWaiter)
		require.NoError(t, h.Err())
		require.NoError(t, h.HandOver(simtest.Soon(t), info.Waiters[2].Session))
		require.ErrorIs(t, h.Err(), quorumlock.ErrNotHeld)
		four := <-got[4]
		require.Greater(t, four.Token(), h.Token())
		require.NoError(t, four.Release(simtest.Soon(t)))
		require.NoError(t, (<-got[2]).Release(simtest.Soon(t)), "the others have kept their places")
		require.NoError(t, (<-got[3]).Release(simtest.Soon(t)))
	})
}

func TestValues(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "lead", quorumlock.Value("10.0.0.1:80"))
		require.NoError(t, err)
		value := func() string {
			info, err := nodes[2].Describe(simtest.Soon(t), "lead")
			require.NoError(t, err)
			return info.Holders[0].Value
		}
		require.Equal(t, "10.0.0.1:80", value())
		require.NoError(t, h.SetValue(simtest.Soon(t), "10.0.0.1:81"))
		require.Equal(t, "10.0.0.1:81", value())
		require.NoError(t, h.SetValue(simtest.Soon(t), ""))
		require.Equal(t, "", value())
		require.ErrorIs(t, h.SetValue(simtest.Soon(t), strings.Repeat("v", quorumlock.MaxValueLen+1)), simtest.Invalid("Value"))
		_, err = nodes[1].TryAcquire(simtest.Soon(t), "x", quorumlock.Value("\xff"))
		require.ErrorIs(t, err, simtest.Invalid("Value"))
		require.NoError(t, h.Release(simtest.Soon(t)))
		require.ErrorIs(t, h.SetValue(simtest.Soon(t), "late"), quorumlock.ErrNotHeld)

		plain, err := nodes[1].Acquire(simtest.Soon(t), "plain")
		require.NoError(t, err)
		require.NoError(t, plain.SetValue(simtest.Soon(t), "now it has one"))
		require.NoError(t, plain.Validate(simtest.Soon(t)))
		require.NoError(t, plain.Release(simtest.Soon(t)))
	})
}
