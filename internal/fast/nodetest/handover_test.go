package fast_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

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
			if slot := shard.SlotOf(name); simtest.SlotOwner(n, slot) == 0 && simtest.SlotOrder(n, slot)[0] == order[1] {
				from := time.Now()
				_, err := n.Acquire(x.ctx, name)
				require.NoError(t, err)
				require.Less(t, time.Since(from), 2*protocol.HandshakeTimeout(0))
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
		simtest.Elapse(limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout * 9 / 10)
		require.NotContains(t, owners(), uint64(1), "it may be about to stop again")
		simtest.Elapse(shard.Slots * limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout)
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
		require.True(t, o.Pause(x.ctx))
		ctx, cancel := context.WithTimeout(x.ctx, 500*time.Millisecond)
		defer cancel()
		handed := make(chan error)
		go func() { handed <- o.HandOver(ctx, 2) }()
		simtest.Elapse(100 * time.Millisecond) // the next owner waits for the table
		x.Cut(1)
		o.Resume()
		require.Error(t, <-handed)
		x.Heal()
		require.NoError(t, x.hold.Validate(x.ctx))
		_, err := x.nodes[5].TryAcquire(x.ctx, x.hold.Name())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, o.HandOver(x.ctx, 3))
		require.NoError(t, x.hold.Validate(x.ctx))
	})
}
