package quorumlock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

func TestStatsCountWhatHappens(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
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
		require.ErrorIs(t, err, ErrHeld)
		_, err = b.Acquire(ctx, "x", MaxQueue(0))
		require.ErrorIs(t, err, ErrQueueFull)
		_, err = b.Acquire(ctx, "x", Limit(3))
		require.ErrorIs(t, err, ErrMode)

		granted := make(chan *Hold, 1)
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

		elapse(7 * time.Second)
		require.NoError(t, held.Release(ctx))
		h := <-granted
		require.NoError(t, b.Admin().ForceRelease(ctx, "x", h.Token(), Audit{By: "test", Reason: "to see it counted"}))

		of = a.Stats()
		require.EqualValues(t, 1, of.Grants)
		require.EqualValues(t, 1, of.Holds.Count())
		require.InDelta(t, 8e6, of.Holds.Sum, 1e5, "held for a second, and for seven")
		of = b.Stats()
		require.EqualValues(t, 1, of.Grants)
		require.InDelta(t, 8e6, of.Waits.Sum, 1e5)
		require.EqualValues(t, 1, of.Waits.Counts[23], "8 s are at most 2^23 us")
		require.Equal(t, map[Refusal]uint64{RefusalHeld: 1, RefusalQueueFull: 1, RefusalMode: 1, RefusalGaveUp: 1,
			RefusalPermits: 0, RefusalBusy: 0, RefusalQuota: 0, RefusalDenied: 0, RefusalSession: 0}, of.Refusals)
		require.EqualValues(t, 1, of.Lost[LossRevoked])
		require.Zero(t, of.Waiting)
		require.Equal(t, []NameCount{{Name: "x", Calls: 5}}, of.Busiest)
		require.NotZero(t, of.Batches.Count())
		require.Equal(t, of.Batches.Count(), of.Proposals.Count())
		require.NotZero(t, of.Applies.Count())
		require.Zero(t, of.Unsent+of.UnderWay)
	})
}

// A replica that is cut off loses its session: it is late, and then it is over; the
// others see it expire.
func TestStatsCountLosses(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		cut, other := nodes[4], nodes[2]
		cut.Stats()
		other.Stats()
		h, err := cut.Acquire(t.Context(), "x")
		require.NoError(t, err)
		s.Cut(4)
		s.MoveLeader()
		<-h.Done()
		elapse(DefaultSessionTTL)
		of := cut.Stats()
		require.EqualValues(t, 1, of.LateRenewals)
		require.EqualValues(t, 1, of.Lost[LossExpired])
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
		s := newSim(seed, 3)
		s.Faults = simlog.Faults{Drop: 0.1, Duplicate: 0.1, Snapshot: 0.2, Delay: 50 * time.Millisecond}
		nodes := s.openAll(t)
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
					elapse(300 * time.Millisecond)
					_ = h.Release(context.WithoutCancel(ctx))
				}
			}()
		}
		for range callers {
			<-done
		}
		elapse(time.Minute)
		of := n.Stats()
		require.Zero(t, of.Waiting)
		require.NotZero(t, of.Refusals[RefusalGaveUp])
		require.EqualValues(t, callers, of.Grants+of.Refusals[RefusalGaveUp])
		for _, n := range nodes {
			require.NoError(t, n.Close())
		}
	})
}

// Of what a process has asked for, Status tells what it holds from what it waits for.
func TestStatusTellsHoldsFromWaits(t *testing.T) {
	inSim(t, func(t *testing.T, _ *sim, nodes map[uint64]*Node) {
		n := nodes[1]
		held, err := nodes[2].Acquire(soon(t), "a")
		require.NoError(t, err)
		for _, name := range []string{"b", "c"} {
			_, err = n.Acquire(soon(t), name)
			require.NoError(t, err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		waiting := inBackground(func() (*Hold, error) { return n.Acquire(ctx, "a") })
		synctest.Wait()
		require.Equal(t, []int{2, 1}, []int{n.Status().Holds, n.Status().Waits})
		require.NoError(t, held.Release(soon(t)))
		got := <-waiting
		require.NoError(t, got.err)
		require.Equal(t, []int{3, 0}, []int{n.Status().Holds, n.Status().Waits})
	})
}
