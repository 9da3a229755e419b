package scenarios

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/shard"
	"github.com/quorumlock/quorumlock/internal/simtest"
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
		holds := make(map[int]*quorumlock.Hold) // by slot
		for i := 0; len(holds) < shard.Slots; i++ {
			name := fmt.Sprint("fast/", i)
			if holds[lab.SlotOf(name)] != nil {
				continue
			}
			h, err := nodes[1].Acquire(ctx, name)
			require.NoError(t, err)
			holds[lab.SlotOf(name)] = h
		}
		synctest.Wait() // the log has come to replica 1
		var dead uint64
		for slot := range shard.Slots {
			if id := simtest.SlotOwner(nodes[1], slot); id != 1 {
				dead = id
			}
		}
		require.NotZero(t, dead)
		died := time.Now()
		s.Cut(dead) // and it goes on to serve itself, as long as it may
		lost := 0
		for slot, h := range holds {
			if simtest.SlotOwner(nodes[1], slot) != dead {
				continue
			}
			lost++
			next, err := nodes[3].Acquire(ctx, h.Name())
			require.NoError(t, err)
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
			require.Greater(t, next.Token(), h.Token())
			t.Logf("slot %d: granted again after %v", slot, time.Since(died))
		}
		require.NotZero(t, lost)
		for slot, h := range holds {
			if owner := simtest.SlotOwner(nodes[1], slot); !errors.Is(h.Err(), quorumlock.ErrLost) {
				require.NotEqual(t, dead, owner)
				require.NoError(t, h.Release(ctx))
			}
		}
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

// A machine is off, and connections to it do not even fail. Slots move past it, and new ones find another owner soon.
func TestFastSlotsMovePastTheSilent(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		order := simtest.SlotOrder(x.nodes[1], x.slot)
		x.Alter(func() { x.Dark = order[1] })
		require.NoError(t, x.nodes[1].Shutdown(x.ctx))
		require.NoError(t, x.hold.Validate(x.ctx))
		synctest.Wait()
		require.Equal(t, order[2], simtest.SlotOwner(x.nodes[5], x.slot))
		for i := 0; ; i++ {
			name, n := fmt.Sprint("fast/", i, "/"), x.nodes[order[3]]
			if slot := lab.SlotOf(name); simtest.SlotOwner(n, slot) == 0 && simtest.SlotOrder(n, slot)[0] == order[1] {
				from := time.Now()
				_, err := n.Acquire(x.ctx, name)
				require.NoError(t, err)
				require.Less(t, time.Since(from), 2*protocol.HandshakeTimeout)
				break
			}
		}
	})
}

// A replica shuts down and returns. In time it has its slots again, and who holds something notices nothing.
func TestFastSlotsReturn(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		owners := func() (owners [shard.Slots]uint64) {
			synctest.Wait() // the log has come to replica 4
			for slot := range owners {
				owners[slot] = simtest.SlotOwner(x.nodes[4], slot)
			}
			return owners
		}
		var holds []*quorumlock.Hold
		for i := range 40 {
			h, err := x.nodes[4].Acquire(x.ctx, fmt.Sprint("fast/", i, "/"))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		before := owners()
		require.NotContains(t, before, uint64(0))
		require.NoError(t, x.nodes[1].Shutdown(x.ctx))
		require.NotContains(t, owners(), uint64(1))
		x.nodes[1] = x.Open(t, x.options[1])
		require.NoError(t, x.nodes[1].Ready(x.ctx))
		simtest.Elapse(fast.FastIdle * quorumlock.DefaultElectionTimeout * 9 / 10)
		require.NotContains(t, owners(), uint64(1), "it may be about to stop again")
		simtest.Elapse(shard.Slots * fast.FastIdle * quorumlock.DefaultElectionTimeout)
		require.Equal(t, before, owners())
		ctx := simtest.Soon(x.t)
		for _, h := range append(holds, x.hold) {
			require.NoError(t, h.Validate(ctx))
			_, err := x.nodes[5].TryAcquire(ctx, h.Name())
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.NoError(t, h.Release(ctx))
		}
	})
}

// The owner is cut off while it hands the slot over. It goes on with it.
func TestFastOwnerGoesOn(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		o := x.slotAt(1)
		require.True(t, o.Stop(x.ctx))
		ctx, cancel := context.WithTimeout(x.ctx, 500*time.Millisecond)
		defer cancel()
		handed := make(chan error)
		go func() { handed <- o.HandOver(ctx, 2) }()
		simtest.Elapse(100 * time.Millisecond) // the next owner waits for the table
		x.Cut(1)
		o.GoOn()
		require.Error(t, <-handed)
		x.Heal()
		require.NoError(t, x.hold.Validate(x.ctx))
		_, err := x.nodes[5].TryAcquire(x.ctx, x.hold.Name())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, o.HandOver(x.ctx, 3))
		require.NoError(t, x.hold.Validate(x.ctx))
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
