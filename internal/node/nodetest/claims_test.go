package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestSkippedRunIsMarkedAndCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, before := t.Context(), time.Now().Add(-time.Hour)
		n := locktest.New(t, locktest.Config{Instances: 1, Seed: testenv.Seed(t)}).Node(1)
		claim := func(job string, planned time.Time) bool {
			won, err := n.ClaimTime(ctx, job, planned)
			require.NoError(t, err)
			return won
		}
		isSkipped := func(job string) bool {
			jobs, err := n.Jobs(ctx, job)
			require.NoError(t, err)
			require.Len(t, jobs, 1)
			return jobs[0].Skipped
		}
		for range 2 {
			require.False(t, claim("nightly", before))
		}
		require.True(t, isSkipped("nightly"))
		require.Equal(t, map[string]quorumlock.JobStats{"nightly": {Skips: 1}}, n.Stats().Jobs)

		require.True(t, claim("nightly", time.Now().Add(time.Second)))
		require.False(t, isSkipped("nightly"))

		won, err := n.ClaimTick(ctx, "tick", before.UnixMilli())
		require.NoError(t, err)
		require.True(t, won)
		require.False(t, isSkipped("tick"), "ClaimTick skips nothing")

		for i := range 1004 {
			claim(fmt.Sprint("customer/", i), before)
		}
		require.Len(t, n.Stats().Jobs, 1001)
		require.EqualValues(t, 5, n.Stats().Jobs[""].Skips)
	})
}
