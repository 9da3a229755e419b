package scenarios

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestReadersShareAndWritersDoNot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		a, err := nodes[1].Acquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.NoError(t, err)
		b, err := nodes[2].TryAcquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.NoError(t, err)
		require.Equal(t, a.Token(), b.Token(), "readers that overlap are one generation")
		require.Equal(t, quorumlock.ModeShared, b.Mode())

		writer := make(chan *quorumlock.Hold, 1)
		go func() {
			h, err := nodes[3].Acquire(t.Context(), "doc")
			if err == nil {
				writer <- h
			}
		}()
		synctest.Wait()
		_, err = nodes[1].TryAcquire(simtest.Soon(t), "doc", quorumlock.Shared())
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held, "a reader does not overtake a writer")
		require.Equal(t, quorumlock.ModeShared, held.Mode)
		require.Len(t, held.Holders, 2)
		require.Equal(t, 1, held.Ahead)

		require.NoError(t, a.Release(simtest.Soon(t)))
		require.NoError(t, b.Release(simtest.Soon(t)))
		w := <-writer
		require.Greater(t, w.Token(), a.Token())

		reader := make(chan *quorumlock.Hold, 1)
		go func() {
			h, err := nodes[2].Acquire(t.Context(), "doc", quorumlock.Shared())
			if err == nil {
				reader <- h
			}
		}()
		synctest.Wait()
		require.NoError(t, w.Downgrade(simtest.Soon(t)))
		r := <-reader
		require.Equal(t, w.Token(), r.Token())
		require.Equal(t, quorumlock.ModeShared, w.Mode())
	})
}

func TestPermitsHaveSlots(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		a, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(2))
		require.NoError(t, err)
		require.Equal(t, []int{0, 1}, a.Slots())
		b, err := nodes[2].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3))
		require.NoError(t, err)
		require.Equal(t, []int{2}, b.Slots())
		_, err = nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(3))
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		_, err = nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(4))
		var mode *quorumlock.ModeError
		require.ErrorAs(t, err, &mode)
		require.Equal(t, quorumlock.ModeError{Name: "pool", Mode: quorumlock.ModeCounted, Limit: 3, AskedMode: quorumlock.ModeCounted, AskedLimit: 4}, *mode)
		_, err = nodes[3].TryAcquire(simtest.Soon(t), "pool")
		require.ErrorIs(t, err, quorumlock.ErrMode)

		require.NoError(t, nodes[4].Admin().Resize(simtest.Soon(t), "pool", 4))
		c, err := nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(4))
		require.NoError(t, err)
		require.Equal(t, []int{3}, c.Slots())
		require.NoError(t, a.Release(simtest.Soon(t)))
		d, err := nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(4))
		require.NoError(t, err)
		require.Equal(t, []int{0}, d.Slots())
		require.Greater(t, d.Token(), a.Token())
	})
}

func TestSeveralNamesAtOnce(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].AcquireAll(simtest.Soon(t), []string{"b", "a"})
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, h.Names())
		require.NotZero(t, h.TokenFor("a"))
		require.NotEqual(t, h.TokenFor("a"), h.TokenFor("b"))
		require.Equal(t, h.Token(), h.TokenFor("b"))
		_, err = nodes[2].TryAcquireAll(simtest.Soon(t), []string{"c", "b"})
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, "b", held.Name)
		c, err := nodes[2].TryAcquire(simtest.Soon(t), "c")
		require.NoError(t, err, "nothing is left of a try")
		require.NoError(t, c.Release(simtest.Soon(t)))
		require.NoError(t, h.Release(simtest.Soon(t)))
		h, err = nodes[2].TryAcquireAll(simtest.Soon(t), []string{"c", "b"})
		require.NoError(t, err)
		require.NoError(t, h.Validate(simtest.Soon(t)))
	})
}

func TestMaxHoldEndsForTheHolderFirst(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job", quorumlock.MaxHold(8*time.Second))
		require.NoError(t, err)
		ctx, cancel := h.Context(t.Context())
		defer cancel()
		started := time.Now()
		next, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		took := time.Since(started)
		require.GreaterOrEqual(t, took, 8*time.Second)
		require.Less(t, took, 10*time.Second)
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrMaxHold)
		require.ErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
		require.ErrorIs(t, h.Release(simtest.Soon(t)), quorumlock.ErrLost)
		require.NoError(t, next.Err())
	})
}

func TestLockDelayAfterALoss(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(30*time.Second))
		require.NoError(t, err)
		require.NoError(t, nodes[3].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "ops", Reason: "stuck"}))
		synctest.Wait()
		var revoked *quorumlock.RevokedError
		require.ErrorAs(t, h.Err(), &revoked)
		require.Equal(t, quorumlock.RevokedError{Audit: quorumlock.Audit{By: "ops", Reason: "stuck"}}, *revoked)
		_, err = nodes[2].TryAcquire(simtest.Soon(t), "job")
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.True(t, held.Delayed)
		started := time.Now()
		_, err = nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(started), 29*time.Second)
		require.ErrorIs(t, nodes[3].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "ops", Reason: "stuck"}), quorumlock.ErrNotHeld)
	})
}

// Whoever holds through a remote session may believe in it for a while after its end, so
// only a release frees the lock without delay: neither Close nor Shutdown does.
func TestRemoteSessionEndsWithDelay(t *testing.T) {
	for what, end := range map[string]func(*testing.T, *quorumlock.Node, *quorumlock.Session) error{
		"close": func(t *testing.T, _ *quorumlock.Node, s *quorumlock.Session) error { return s.Close(simtest.Soon(t)) },
		"shutdown": func(t *testing.T, n *quorumlock.Node, _ *quorumlock.Session) error {
			return n.Shutdown(simtest.Soon(t))
		},
	} {
		t.Run(what, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				s, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.RemoteClient())
				require.NoError(t, err)
				h, err := s.Acquire(simtest.Soon(t), "released", quorumlock.LockDelay(30*time.Second))
				require.NoError(t, err)
				require.NoError(t, h.Release(simtest.Soon(t)))
				_, err = nodes[2].TryAcquire(simtest.Soon(t), "released")
				require.NoError(t, err)
				_, err = s.Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(30*time.Second))
				require.NoError(t, err)
				started := time.Now()
				require.NoError(t, end(t, nodes[1], s))
				require.Less(t, time.Since(started), 5*time.Second, "it does not wait for the delay")
				_, err = nodes[2].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				require.GreaterOrEqual(t, time.Since(started), 29*time.Second)
			})
		})
	}
}

func TestMinHoldKeepsTheLock(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "tick", quorumlock.MinHold(20*time.Second))
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		info, err := nodes[2].Describe(simtest.Soon(t), "tick")
		require.NoError(t, err)
		require.True(t, info.Holders[0].Released)
		require.False(t, info.Holders[0].KeptUntil.IsZero())
		started := time.Now()
		_, err = nodes[2].Acquire(simtest.Soon(t), "tick")
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(started), 19*time.Second)
	})
}

func TestYieldRequestReachesTheHolder(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, nodes[2].Admin().RequestYield(simtest.Soon(t), "job", quorumlock.Audit{By: "deploy", Reason: "maintenance"}))
		require.Equal(t, quorumlock.YieldRequest{Audit: quorumlock.Audit{By: "deploy", Reason: "maintenance"}}, <-h.YieldRequests())
		require.NoError(t, h.Err())
		require.ErrorIs(t, nodes[2].Admin().RequestYield(simtest.Soon(t), "nothing", quorumlock.Audit{By: "deploy", Reason: "maintenance"}), quorumlock.ErrNotHeld)
	})
}

// Closing a remote session releases its hold with a MinHold. Its own waiter must not get the lock and then lose it.
func TestClosingARemoteSessionBeginsNoDelayForAWaiter(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		s, err := nodes[1].OpenSession(ctx, quorumlock.RemoteClient())
		require.NoError(t, err)
		_, err = s.Acquire(ctx, "job", quorumlock.MinHold(2*time.Second))
		require.NoError(t, err)
		waited := make(chan error, 1)
		go func() {
			_, err := s.Acquire(ctx, "job", quorumlock.LockDelay(time.Hour))
			waited <- err
		}()
		simtest.Elapse(5 * time.Second)
		require.NoError(t, s.Close(ctx))
		require.ErrorIs(t, <-waited, quorumlock.ErrSessionClosed)
		_, err = nodes[2].TryAcquire(ctx, "job")
		require.NoError(t, err)
	})
}
