package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// requireHoldOutlivesItsLink calls fail at several phases of the renewals. New connections are healthy.
func requireHoldOutlivesItsLink(t *testing.T, o quorumlock.Options, name string, onFrame, fail func(*natTable)) {
	for phase := 3 * time.Second; phase < 6*time.Second; phase += time.Second {
		withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
			var nat natTable
			dial := rewriting(func(frame []byte) []byte { onFrame(&nat); return frame })(l.NewRoute(order[0]).Dial)
			client, err := simtest.OpenClient(simtest.Soon(t), o, func(ctx context.Context) (link.Stream, error) { return nat.track(dial(ctx)) })
			require.NoError(t, err)
			defer client.Close()
			h := simtest.Acquired(t, client, name)
			simtest.Elapse(phase)
			fail(&nat)
			simtest.Elapse(quorumlock.DefaultSessionTTL)
			require.NoError(t, h.Err(), "the link failed after %v", phase)
		})
	}
}

func TestFastHoldOutlivesADeadLinkAfterOneLateAck(t *testing.T) {
	var armed atomic.Bool
	requireHoldOutlivesItsLink(t, quorumlock.Options{}, simtest.NameInSlot(0, 0), func(nat *natTable) {
		if armed.Swap(false) {
			nat.flushes.Add(1)
			simtest.Elapse(600 * time.Millisecond)
		}
	}, func(*natTable) { armed.Store(true) })
}

// The reader runs once per scheduling delay.
func TestStarvedHoldOutlivesADeadLink(t *testing.T) {
	for name, delay := range map[string]time.Duration{simtest.NameInSlot(0, 0): 203 * time.Millisecond, "job": 603 * time.Millisecond} {
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return delay })
		requireHoldOutlivesItsLink(t, o, name, func(*natTable) {
			if late := time.Duration(time.Now().UnixNano()) % delay; late > 0 {
				simtest.Elapse(delay - late)
			}
		}, func(nat *natTable) { nat.flushes.Add(1) })
	}
}
