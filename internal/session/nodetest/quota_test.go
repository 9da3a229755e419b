package session_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Every quota that is about a name applies, and what one of them refuses is counted by
// none.
func TestQuotasApplyTogether(t *testing.T) {
	quotas := []quorumlock.Quota{
		{Rate: 1, Burst: 100},
		{Prefix: "team/", Holds: 3},
		{Prefix: "team/a/", Holds: 1},
		{Prefix: "team/", PerSession: true, Holds: 2},
	}
	simtest.RunWithQuotas(t, quotas, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[2]
		one, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		two, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		_, err = one.Acquire(simtest.Soon(t), "team/a/1")
		require.NoError(t, err)
		for range 50 {
			_, err = two.Acquire(simtest.Soon(t), "team/a/2")
			require.Equal(t, "team/a/", simtest.QuotaError(t, err, quorumlock.QuotaHolds).Quota.Prefix)
		}
		_, err = one.Acquire(simtest.Soon(t), "team/b")
		require.NoError(t, err)
		_, err = one.Acquire(simtest.Soon(t), "team/c")
		require.True(t, simtest.QuotaError(t, err, quorumlock.QuotaHolds).Quota.PerSession)
		require.ErrorContains(t, err, `2 holds for names that begin with "team/", per session`)
		_, err = two.Acquire(simtest.Soon(t), "team/c")
		require.NoError(t, err)
		_, err = two.Acquire(simtest.Soon(t), "team/d")
		require.False(t, simtest.QuotaError(t, err, quorumlock.QuotaHolds).Quota.PerSession)

		// 3 of 100 were let through: 97 are left.
		for i := range 97 {
			_, err = two.Acquire(simtest.Soon(t), fmt.Sprint("rest ", i))
			require.NoError(t, err)
		}
		_, err = two.Acquire(simtest.Soon(t), "one more")
		_ = simtest.QuotaError(t, err, quorumlock.QuotaRate)
		require.NoError(t, two.Close(simtest.Soon(t)))
		require.Equal(t, 1, session.ProbeRetained(probe.Parts(n).Manager, 0).Sessions, "only the first")
		require.Empty(t, probe.Miscounted(n))

		use := n.Stats().Quotas
		require.Len(t, use, 4)
		require.Equal(t, quotas[2], use[2].Quota)
		require.Equal(t, []int{2, 2, 1, 2}, []int{use[0].Holds, use[1].Holds, use[2].Holds, use[3].Holds})
		require.Equal(t, map[string]uint64{quorumlock.QuotaRate: 0, quorumlock.QuotaHolds: 50, quorumlock.QuotaWaiters: 0}, use[2].Refusals)
		require.EqualValues(t, 1, use[0].Refusals[quorumlock.QuotaRate])
	})
}
