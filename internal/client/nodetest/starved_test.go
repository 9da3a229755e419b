package client_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// In a starved process, timers fire nearly on time, while the reader waits in the global run queue.
// The reader runs once per period, which is no multiple of the timer's resolution.
func TestFastHoldOutlastsAStarvedReader(t *testing.T) {
	for name, c := range map[string]struct{ measured, period time.Duration }{
		"the delay is measured": {measured: 500 * time.Millisecond, period: 1707 * time.Millisecond},
		"the delay is unknown":  {period: 807 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
				var o quorumlock.Options
				probe.InstallSchedulingDelay(&o, func() time.Duration { return c.measured })
				starvedFrom := time.Now().Add(3 * time.Second)
				client, err := simtest.OpenClient(simtest.Soon(t), o, rewriting(func(frame []byte) []byte {
					if late := time.Since(starvedFrom) % c.period; late > 0 {
						simtest.Elapse(c.period - late)
					}
					return frame
				})(l.NewRoute(order[0]).Dial))
				require.NoError(t, err)
				defer simtest.Elapse(c.period) // an attempt to connect may still be in the delay above, which ignores Close
				defer client.Close()
				h := simtest.Acquired(t, client, simtest.NameInSlot(0, 0))
				simtest.Elapse(15 * time.Second)
				require.NoError(t, h.Err())
			})
		})
	}
}
