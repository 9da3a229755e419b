package fast_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// The tier has the verbs of the strict one, and writes nothing to the log for them.
func TestFastTier(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		h, err := nodes[1].Acquire(ctx, "fast/job")
		require.NoError(t, err)
		_, err = nodes[2].TryAcquire(ctx, "fast/job")
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, "owner-1", held.Holders[0].Owner)
		require.Equal(t, h.Token(), held.Holders[0].Token)
		next := make(chan fencing.Token)
		var calls sync.WaitGroup
		defer calls.Wait()
		for id := range nodes {
			calls.Go(func() {
				h, err := nodes[id].Acquire(ctx, "fast/job")
				require.NoError(t, err)
				require.NoError(t, h.Err())
				next <- h.Token()
				require.NoError(t, h.Release(ctx))
			})
		}
		synctest.Wait()
		require.Empty(t, next)
		before := s.Length()
		require.NoError(t, h.Release(ctx))
		last := h.Token()
		for range nodes {
			token := <-next
			require.Greater(t, token, last)
			last = token
		}
		synctest.Wait() // for the last release
		require.Equal(t, before, s.Length())
	})
}

// A slot's owner dies. Its holders know before anybody else is granted their locks.
func TestFastOwnerDies(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		const dead = 2
		simtest.TakeSlot(t, nodes[dead], 0)
		holds := holdInEachSlot(t, nodes[1])
		requireOneOwner(t, dead, holds, nodes[3])
		s.Cut(dead) // and it goes on to serve itself, as long as it may
		var successors []*quorumlock.Hold
		for _, h := range holds {
			next, err := nodes[3].Acquire(ctx, h.Name())
			require.NoError(t, err)
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
			require.Greater(t, next.Token(), h.Token())
			successors = append(successors, next)
		}
		requireOneOwner(t, simtest.SlotOwner(nodes[3], 0), successors, nodes[4])
	})
}

// A replica shuts down. Who holds something in its slots notices nothing.
func TestFastSlotsMove(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		var holds []*quorumlock.Hold
		for i := range 40 {
			h, err := nodes[1].Acquire(ctx, fmt.Sprint("fast/", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		for id := uint64(5); id > 2; id-- {
			require.NoError(t, nodes[id].Shutdown(ctx))
		}
		for _, h := range holds {
			_, err := nodes[2].TryAcquire(ctx, h.Name())
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.NoError(t, h.Err())
			require.NoError(t, h.Release(ctx))
			next, err := nodes[2].TryAcquire(ctx, h.Name())
			require.NoError(t, err)
			require.Greater(t, next.Token(), h.Token())
		}
	})
}

// A batch need not renew, so the first one to a slot may be sent before any renewal has read the wall clock.
func TestFirstFastHoldsAreDated(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, begun := simtest.Soon(t), time.Now().Add(-time.Second)
		for i := range 64 {
			name := fmt.Sprint("fast/", i)
			_, err := nodes[uint64(1+i%len(nodes))].Acquire(ctx, name)
			require.NoError(t, err)
			info, err := nodes[1].Describe(ctx, name)
			require.NoError(t, err)
			require.WithinRange(t, info.Holders[0].AcquiredAt, begun, time.Now().Add(time.Second))
		}
	})
}
