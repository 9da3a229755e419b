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

func TestRunBeforeTheFirstClusterIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, before := t.Context(), time.Now().Add(-time.Hour)
		var warnings testenv.Lines
		withLog := func(o *quorumlock.Options) { o.Logger = warnings.Logger() }
		n := locktest.New(t, locktest.Config{Instances: 1, Seed: testenv.Seed(t), Options: withLog}).Node(1)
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
		require.Equal(t, map[string]quorumlock.JobStats{"nightly": {LastUnknown: before.UTC()}}, n.Stats().Jobs)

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
		require.Equal(t, before.UTC(), n.Stats().Jobs[""].LastUnknown)
		require.False(t, warnings.Has("job=nightly"))
	})
}

func TestRunBetweenTwoClustersIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := locktest.New(t, locktest.Config{Instances: 3, Seed: testenv.Seed(t)})
		won, err := c.Node(1).ClaimTime(ctx, "recorded", time.Now())
		require.NoError(t, err)
		require.True(t, won)
		time.Sleep(time.Second)
		planned := time.Now()
		require.NoError(t, c.Crash(2, 3))
		require.NoError(t, c.Remove(ctx, 2, 3))
		require.Eventually(t, func() bool { return c.Node(1).Stats().Foundings == 2 }, time.Minute, time.Second)
		newcomer, err := c.Add()
		require.NoError(t, err)

		// The survivor remembers the earlier cluster. The newcomer has only the job's record.
		for job, n := range map[string]*quorumlock.Node{"unrecorded": c.Node(1), "recorded": c.Node(newcomer)} {
			won, err := n.ClaimTime(ctx, job, planned)
			require.NoError(t, err)
			require.False(t, won)
			stats := n.Stats().Jobs[job]
			require.EqualValues(t, 1, stats.Skips, job)
			require.WithinDuration(t, time.Now(), stats.LastSkip, time.Second)
			require.Zero(t, stats.LastUnknown)
		}

		won, err = c.Node(1).ClaimTime(ctx, "recorded", planned)
		require.NoError(t, err)
		require.False(t, won)
		stats := c.Node(1).Stats().Jobs["recorded"]
		require.Zero(t, stats.Skips, "the newcomer has counted the run")
		require.WithinDuration(t, time.Now(), stats.LastSkip, time.Second, "the newcomer may stop before it is scraped")
	})
}
