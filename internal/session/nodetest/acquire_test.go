package session_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// What a call reads of its claim without the lock, once it was told, changes no more: not
// even when the claim comes to wait in the queue although its session is over. The race detector
// checks that here, and TestRequestOfAnEndedSessionDoesNotQueue checks the claim itself.
func TestCompletedRequestDoesNotChange(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		n := nodes[1]
		own, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		s.Pause(1, true) // commits, but sees nothing of it
		var wg sync.WaitGroup
		wg.Go(func() {
			_, err := own.Acquire(simtest.Soon(t), "job")
			require.ErrorIs(t, err, quorumlock.ErrSessionClosed)
		})
		synctest.Wait()
		require.Equal(t, 1, session.ProbeRequests(probe.Parts(n).Manager))
		stats := n.Stats()
		require.Equal(t, []int{0, 1}, []int{stats.Unsent, stats.UnderWay}, "it is under way")
		wg.Go(func() { require.NoError(t, own.Close(simtest.Soon(t))) })
		synctest.Wait()
		s.Pause(1, false)
		wg.Wait()
		require.Zero(t, session.ProbeRequests(probe.Parts(n).Manager))
		require.Zero(t, n.Stats().Waiting)
	})
}

// A node that can send nothing queues so many acquires and no more. What gives
// something back is never refused, and goes first when the cluster is there again.
func TestBusy(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		h, err := n.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		var wg sync.WaitGroup
		for i := range limits.MaxInflightBatches { // as many batches are under way as may be: nothing is taken from the queue
			wg.Go(func() {
				_, err := n.Acquire(simtest.Soon(t), fmt.Sprint("under way ", i))
				require.NoError(t, err)
			})
			synctest.Wait()
		}
		session.ProbeFillAcquires(door.Hold(h))
		start := time.Now()
		_, err = n.Acquire(simtest.Soon(t), "other")
		require.ErrorIs(t, err, quorumlock.ErrBusy)
		_, err = n.TryAcquire(simtest.Soon(t), "other")
		require.ErrorIs(t, err, quorumlock.ErrBusy)
		require.Zero(t, time.Since(start), "at once")

		wg.Go(func() { require.NoError(t, h.Release(simtest.Soon(t))) })
		synctest.Wait()
		s.Heal()
		wg.Wait()
		_, err = n.Acquire(simtest.Soon(t), "other")
		require.NoError(t, err)
	})
}

// A set of names of several groups is one hold.
func TestAcquireAllOverGroups(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		n := nodes[1]
		names := []string{simtest.NameIn(n, 2, "x"), simtest.NameIn(n, 0, "y"), simtest.NameIn(n, 0, "z"), simtest.NameIn(n, 1, "w")}
		all, err := n.AcquireAll(ctx, names)
		require.NoError(t, err)
		sorted := slices.Sorted(slices.Values(names))
		require.Equal(t, sorted, all.Names())
		require.Zero(t, all.Token(), "no number is right for all")
		require.Equal(t, quorumlock.ModeExclusive, all.Mode())
		require.Positive(t, all.Remaining())
		require.NoError(t, all.Validate(ctx))
		require.NoError(t, all.SetValue(ctx, "busy"))
		for _, name := range names {
			info, err := nodes[2].Describe(ctx, name)
			require.NoError(t, err)
			require.Equal(t, info.Holders[0].Token, all.TokenFor(name))
			require.Equal(t, "busy", info.Holders[0].Value)
			_, err = nodes[2].TryAcquire(ctx, name)
			require.ErrorIs(t, err, quorumlock.ErrHeld)
		}
		require.ErrorIs(t, all.Downgrade(ctx), quorumlock.ErrMode)
		require.ErrorIs(t, all.HandOver(ctx, probe.Self(nodes[2])), quorumlock.ErrMode)
		require.NoError(t, nodes[2].Admin().RequestYield(ctx, names[3], quorumlock.Audit{By: "someone", Reason: "please"}))
		require.Equal(t, quorumlock.YieldRequest{Audit: quorumlock.Audit{By: "someone", Reason: "please"}}, <-all.YieldRequests())

		// One that is in the way leaves nothing of the others.
		_, err = nodes[3].TryAcquireAll(ctx, []string{names[1], names[0], "free"})
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		for _, g := range []int{0, 1} {
			h, err := nodes[4].TryAcquire(ctx, simtest.NameIn(n, g, "other"))
			require.NoError(t, err)
			_, err = nodes[3].TryAcquireAll(ctx, []string{simtest.NameIn(n, g, "other"), names[0]})
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.NoError(t, h.Release(ctx))
		}
		require.Zero(t, session.ProbeRequests(probe.Parts(nodes[3]).Manager))

		require.NoError(t, all.Release(ctx))
		require.NoError(t, all.Release(ctx))
		require.ErrorIs(t, all.Err(), quorumlock.ErrNotHeld)
		again, err := nodes[2].TryAcquireAll(ctx, names)
		require.NoError(t, err)
		for _, name := range names {
			require.Greater(t, again.TokenFor(name), all.TokenFor(name))
		}
		require.NoError(t, again.Release(ctx))
		simtest.Settled(t, nodes)
	})
}
