package fast_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A machine is off, and connections to it do not even fail. Slots move past it.
func TestFastSlotsMovePastTheSilent(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		order := simtest.SlotOrder(x.nodes[1])
		x.Alter(func() { x.Dark = order[1] })
		require.NoError(t, x.nodes[1].Shutdown(x.ctx))
		require.NoError(t, x.hold.Validate(x.ctx))
		synctest.Wait()
		require.Equal(t, order[2], simtest.SlotOwner(x.nodes[5], x.slot))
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
