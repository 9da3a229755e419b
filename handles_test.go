package quorumlock_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A program finds its own state by the pointer, so the callback gets the one that OpenSession returned.
func TestOnJeopardyGetsTheCallersSession(t *testing.T) {
	var told atomic.Pointer[quorumlock.Session]
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		o.OnJeopardy = func(s *quorumlock.Session, _ time.Time) { told.Store(s) }
	}, func(t *testing.T, sim *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		s, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		h, err := s.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Same(t, s, h.Session())
		sim.Cut(1)
		<-h.Done()
		require.Same(t, s, told.Load())
	})
}

func TestFailedCallsReturnNoHandle(t *testing.T) {
	n, err := quorumlock.Open(quorumlock.Options{})
	require.Error(t, err)
	require.Nil(t, n)

	simtest.Run(t, func(t *testing.T, sim *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		s, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		noHold := func(h *quorumlock.Hold, err error) {
			t.Helper()
			require.Error(t, err)
			require.Nil(t, h)
		}
		briefly := func() context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			t.Cleanup(cancel)
			return ctx
		}
		simtest.Acquired(t, nodes[2], "job")
		names := []string{"job", "other"}
		noHold(n.Acquire(briefly(), "job"))
		noHold(n.TryAcquire(briefly(), "job"))
		noHold(n.AcquireAll(briefly(), names))
		noHold(n.TryAcquireAll(briefly(), names))
		noHold(s.Acquire(briefly(), "job"))
		noHold(s.TryAcquire(briefly(), "job"))
		noHold(s.AcquireAll(briefly(), names))
		noHold(s.TryAcquireAll(briefly(), names))

		sim.Cut(1)
		s, err = n.OpenSession(briefly())
		require.Error(t, err)
		require.Nil(t, s)
	})
}
