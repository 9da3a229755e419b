package session_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Stats counts grants, refusals and waiters, and measures waits and holds.
//
// In tolgee-platform#3908, a hot lock blocked all workers while the health checks passed. In OpenCTI#17341, the time
// spent waiting for locks was invisible.
func TestStatsCountWhatHappens(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, a, b := t.Context(), nodes[2], nodes[3]
		uncounted, err := a.Acquire(ctx, "before")
		require.NoError(t, err)
		require.Zero(t, a.Stats().Grants)
		b.Stats()
		require.NoError(t, uncounted.Release(ctx))
		of := a.Stats()
		require.Zero(t, of.Holds.Count(), "a hold of which nobody saw the beginning")

		held, err := a.Acquire(ctx, "x")
		require.NoError(t, err)
		_, err = b.TryAcquire(ctx, "x")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		_, err = b.Acquire(ctx, "x", quorumlock.MaxQueue(0))
		require.ErrorIs(t, err, quorumlock.ErrQueueFull)
		_, err = b.Acquire(ctx, "x", quorumlock.Limit(3))
		require.ErrorIs(t, err, quorumlock.ErrMode)

		granted := make(chan *quorumlock.Hold, 1)
		go func() {
			h, err := b.Acquire(ctx, "x")
			if err == nil {
				granted <- h
			}
		}()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = b.Acquire(short, "x")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		synctest.Wait()
		require.Equal(t, 1, b.Stats().Waiting)

		simtest.Elapse(7 * time.Second)
		require.NoError(t, held.Release(ctx))
		h := <-granted
		require.NoError(t, b.Admin().ForceRelease(ctx, "x", h.Token(), quorumlock.Audit{By: "test", Reason: "to see it counted"}))

		of = a.Stats()
		require.EqualValues(t, 1, of.Grants)
		require.EqualValues(t, 1, of.Holds.Count())
		require.InDelta(t, 8e6, of.Holds.Sum, 1e5, "held for a second, and for seven")
		of = b.Stats()
		require.EqualValues(t, 1, of.Grants)
		require.InDelta(t, 8e6, of.Waits.Sum, 1e5)
		require.EqualValues(t, 1, of.Waits.Counts[23], "8 s are at most 2^23 us")
		require.Equal(t, map[quorumlock.Refusal]uint64{quorumlock.RefusalHeld: 1, quorumlock.RefusalQueueFull: 1, quorumlock.RefusalMode: 1, quorumlock.RefusalGaveUp: 1,
			quorumlock.RefusalPermits: 0, quorumlock.RefusalBusy: 0, quorumlock.RefusalQuota: 0, quorumlock.RefusalDenied: 0, quorumlock.RefusalSession: 0}, of.Refusals)
		require.EqualValues(t, 1, of.Lost[quorumlock.LossRevoked])
		require.Zero(t, of.Waiting)
		require.Equal(t, []quorumlock.NameCount{{Name: "x", Calls: 5}}, of.Busiest)
		require.NotZero(t, of.Batches.Count())
		require.Equal(t, of.Batches.Count(), of.Proposals.Count())
		require.NotZero(t, of.Applies.Count())
		require.Zero(t, of.Unsent+of.UnderWay)
	})
}

// A replica that is cut off loses its session: it is late, and then it is over; the
// others see it expire.
func TestStatsCountLosses(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		cut, other := nodes[4], nodes[2]
		cut.Stats()
		other.Stats()
		h, err := cut.Acquire(t.Context(), "x")
		require.NoError(t, err)
		s.Cut(4)
		s.MoveLeader()
		<-h.Done()
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		of := cut.Stats()
		require.EqualValues(t, 1, of.LateRenewals)
		require.EqualValues(t, 1, of.Lost[quorumlock.LossExpired])
		of = other.Stats()
		require.EqualValues(t, 1, of.Expiries)
		require.EqualValues(t, 1, of.LeaderChanges)
		s.Heal()
	})
}

// However many come and go, nobody is left waiting in the count.
func TestStatsWaitingComesBackToZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seed := testenv.Seed(t)
		s := simtest.NewLog(seed, 3)
		s.Faults = simlog.Faults{Drop: 0.1, Duplicate: 0.1, Snapshot: 0.2, Delay: 50 * time.Millisecond}
		nodes := s.OpenAll(t)
		n := nodes[1]
		require.NoError(t, n.Ready(t.Context()))
		own, err := n.Acquire(t.Context(), "first") // opens the session, which may take longer than some callers have
		require.NoError(t, err)
		require.NoError(t, own.Release(t.Context()))
		n.Stats()
		done := make(chan struct{})
		const callers = 40
		for i := range callers {
			go func() {
				defer func() { done <- struct{}{} }()
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+i%9)*time.Second)
				defer cancel()
				names := []string{"x"}
				if i%5 == 0 {
					names = []string{"x", "y"}
				}
				if h, err := n.AcquireAll(ctx, names); err == nil {
					simtest.Elapse(300 * time.Millisecond)
					_ = h.Release(context.WithoutCancel(ctx))
				}
			}()
		}
		for range callers {
			<-done
		}
		simtest.Elapse(time.Minute)
		of := n.Stats()
		require.Zero(t, of.Waiting)
		require.NotZero(t, of.Refusals[quorumlock.RefusalGaveUp])
		require.EqualValues(t, callers, of.Grants+of.Refusals[quorumlock.RefusalGaveUp])
		for _, n := range nodes {
			require.NoError(t, n.Close())
		}
	})
}

// Of what a process has asked for, Status tells what it holds from what it waits for.
func TestStatusTellsHoldsFromWaits(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		held, err := nodes[2].Acquire(simtest.Soon(t), "a")
		require.NoError(t, err)
		for _, name := range []string{"b", "c"} {
			_, err = n.Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return n.Acquire(ctx, "a") })
		synctest.Wait()
		require.Equal(t, []int{2, 1}, []int{n.Status().Holds, n.Status().Waits})
		require.NoError(t, held.Release(simtest.Soon(t)))
		got := <-waiting
		require.NoError(t, got.Err)
		require.Equal(t, []int{3, 0}, []int{n.Status().Holds, n.Status().Waits})
	})
}
