package server_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Whoever opens sessions in a loop gets no more of them at some point, and others still do.
func TestServiceSessionsAreBounded(t *testing.T) {
	simtest.RunHosting(t, 3, func(t *testing.T, _ *simtest.Sim, at func(uint64) simtest.Caller) {
		ctx, n := simtest.Soon(t), at(1).Node
		greedy, modest := simtest.AsCaller(at(1), link.Caller{Name: "greedy", MaxClients: 8}), simtest.AsCaller(at(1), link.Caller{Name: "modest", MaxClients: 8})
		fill := func(h simtest.Caller, most int) (ids []string) {
			for range most {
				id, _, err := h.Open(ctx, "", 10*time.Second)
				require.NoError(t, err)
				ids = append(ids, id)
			}
			_, _, err := h.Open(ctx, "", 10*time.Second)
			require.ErrorIs(t, err, quorumlock.ErrBusy)
			return ids
		}
		ids := fill(greedy, 4)
		fill(modest, 2)
		require.Equal(t, 6, n.Stats().Hosted)
		_, _, err := simtest.AsCaller(at(2), link.Caller{Name: "greedy", MaxClients: 8}).Open(ctx, "", 10*time.Second)
		require.NoError(t, err, "another replica has places of its own")

		require.NoError(t, simtest.AsCaller(at(3), link.Caller{Name: "greedy"}).Close(ctx, ids[0]))
		testenv.Eventually(t, "a place is free", func() bool { return n.Stats().Hosted == 5 })
		simtest.Elapse(20 * time.Second) // all expire
		require.Zero(t, n.Stats().Hosted)
		fill(greedy, 4)

		// Nor does anybody open many at once.
		simtest.Elapse(20 * time.Second)
		_, _, err = greedy.Open(ctx, "", 10*time.Second)
		require.NoError(t, err)
		enrolments := server.ProbeTenants(probe.Parts(n).Server)["greedy"].Enrollments
		enrolments.ReserveN(time.Now(), tenant.EnrollmentBurst)
		enrolments.ReserveN(time.Now(), 2*tenant.EnrollmentsPerSecond)
		_, _, err = greedy.Open(ctx, "", 10*time.Second)
		require.ErrorIs(t, err, quorumlock.ErrBusy)
		require.Equal(t, 1, n.Stats().Hosted)
	})
}

// The quotas of a caller count what all its sessions have, through whichever replica they got it.
func TestQuotasOfServiceSessions(t *testing.T) {
	simtest.RunHosting(t, 2, func(t *testing.T, _ *simtest.Sim, at func(uint64) simtest.Caller) {
		ctx := simtest.Soon(t)
		caller := link.Caller{Name: "payouts", MaxClients: 1000, Quotas: []quorumlock.Quota{{Prefix: "few/", Holds: 20}, {Prefix: "two/", Waiters: 2}, {Prefix: "own/", Holds: 1, PerSession: true}}}
		one, two := simtest.AsCaller(at(1), caller), simtest.AsCaller(at(2), caller)
		refused := func(bound string, err error) {
			t.Helper()
			var over *quorumlock.QuotaError
			require.ErrorAs(t, err, &over)
			require.Equal(t, bound, over.Bound)
		}
		open := func() string {
			id, _, err := one.Open(ctx, "", 10*time.Second)
			require.NoError(t, err)
			return id
		}
		// As many as may be come at once: none is in the way of another.
		a, b := open(), open()
		var calls sync.WaitGroup
		for i := range 20 {
			calls.Go(func() {
				if _, err := one.Acquire(ctx, []string{a, b}[i%2], fmt.Sprint("few/", i), time.Second, simtest.Plain); err != nil {
					t.Errorf("%d: %v", i, err)
				}
			})
		}
		calls.Wait()
		_, err := one.Acquire(ctx, a, "few/x", 0, simtest.Plain)
		refused(quorumlock.QuotaHolds, err)
		_, err = one.Acquire(ctx, a, "few/0", 0, simtest.Plain)
		require.NoError(t, err, "it has that one")
		_, err = two.Acquire(ctx, b, "other", 0, simtest.Plain)
		require.NoError(t, err)
		for i := range 11 { // it has seen one of the sessions
			if _, err = two.Acquire(ctx, b, fmt.Sprint("few/more/", i), 0, simtest.Plain); err != nil {
				break
			}
		}
		refused(quorumlock.QuotaHolds, err)
		require.NoError(t, two.Close(ctx, b))
		testenv.Eventually(t, "it is noticed", func() bool {
			_, err = one.Acquire(ctx, a, "few/x", 0, simtest.Plain)
			return err == nil
		})

		_, err = one.Acquire(ctx, a, "own/1", 0, simtest.Plain)
		require.NoError(t, err)
		_, err = one.Acquire(ctx, a, "own/2", 0, simtest.Plain)
		refused(quorumlock.QuotaHolds, err)
		c := open()
		_, err = one.Acquire(ctx, c, "own/2", 0, simtest.Plain)
		require.NoError(t, err)

		for i, name := range []string{"two/1", "two/2", "two/3"} {
			_, err = one.Acquire(ctx, a, name, 0, simtest.Plain)
			require.NoError(t, err)
			_, err = one.Acquire(ctx, c, name, time.Millisecond, simtest.Plain)
			if i == 2 {
				refused(quorumlock.QuotaWaiters, err)
				break
			}
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			calls.Go(func() { _, _ = one.Acquire(ctx, c, name, 5*time.Second, simtest.Plain) })
			simtest.Elapse(time.Second)
		}
		calls.Wait()
		require.NoError(t, one.Close(ctx, c))
		require.NoError(t, two.Close(ctx, a))
		synctest.Wait()
		nothingCounted((&simtest.Links{Nodes: map[uint64]*quorumlock.Node{1: at(1).Node, 2: at(2).Node}}), t)
	})
}
