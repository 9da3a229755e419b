package fast_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// The owner applies a client's first batch, and the link loses the reply. The call goes on over the next link.
func TestFirstAcquireOutlastsALostReply(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		fast.ProbeOpenSlotClient(probe.Parts(x.nodes[5]).FastTier, x.slot)
		synctest.Wait()
		x.slotAt(1).Log().Pause()
		waiter := simtest.InBackground(func() (*quorumlock.Hold, error) { return x.nodes[5].Acquire(x.ctx, x.hold.Name()) })
		simtest.Elapse(10 * time.Millisecond)
		x.Cut(5)
		x.slotAt(1).Log().Resume()
		simtest.Elapse(10 * time.Millisecond)
		fast.ProbeBreakSlotLink(probe.Parts(x.nodes[5]).FastTier, x.slot)
		x.Heal()
		simtest.Elapse(10 * electionTimeout)
		require.NoError(x.t, x.hold.Release(x.ctx))
		require.NoError(x.t, (<-waiter).Err)
	})
}

// The owner is paused for longer than a local lease when a client's first batch arrives.
func TestFirstAcquireOutlastsASlowOwner(t *testing.T) {
	for _, pause := range []time.Duration{electionTimeout, 9 * electionTimeout / 4, 5 * electionTimeout / 2, 11 * electionTimeout / 4, 3 * electionTimeout, 4 * electionTimeout} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			inFastSim(t, simtest.Unchanged, func(x *fastSim) {
				fast.ProbeOpenSlotClient(probe.Parts(x.nodes[5]).FastTier, x.slot)
				synctest.Wait()
				x.slotAt(1).Log().Pause()
				waiter := simtest.InBackground(func() (*quorumlock.Hold, error) { return x.nodes[5].Acquire(x.ctx, x.hold.Name()) })
				simtest.Elapse(pause)
				x.slotAt(1).Log().Resume()
				simtest.Elapse(10 * electionTimeout)
				_ = x.hold.Release(x.ctx) // the pause may have cost the hold
				require.NoError(x.t, (<-waiter).Err)
			})
		})
	}
}
