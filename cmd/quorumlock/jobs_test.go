package main

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// A clock that was ahead has claimed a run. An operator sees it, and has the job forgotten.
func TestAStuckJobIsForgotten(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))) // a tick before 2001 is not read as a time
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
		n, s := c.Node(1), serve(t, c.Node(1))
		for job, at := range map[string]time.Time{"weekly": time.Now(), "nightly": time.Now().Add(1000 * time.Hour)} {
			won, err := n.ClaimTick(soon(t), job, at.UnixMilli())
			require.NoError(t, err)
			require.True(t, won)
		}
		code, out, errs := tried(t, "jobs", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Regexp(t, `NAME +LAST TICK +CLAIMED BY +AGE +STUCK FOR\nnightly +\d{13} +replica 1 +\d+s +(999h59m|1000h0m)\d+s\nweekly +\d{13} +replica 1 +\d+s +-\n`, out)
		awaitOutput(t, `warning: replica 1: job "nightly"`, "status", "-url", s.URL)
		code, out, errs = tried(t, "jobs", "forget", "-url", s.URL, "-by", "anna", "-reason", "clock", "nightly")
		require.Zero(t, code, errs)
		require.Contains(t, out, "done: forget-job")
		code, out, errs = tried(t, "jobs", "-json", "-url", s.URL, "n")
		require.Zero(t, code, errs)
		var all []api.Job
		require.NoError(t, json.Unmarshal([]byte(out), &all))
		require.Empty(t, all)
		won, err := n.ClaimTime(soon(t), "nightly", time.Now())
		require.NoError(t, err)
		require.True(t, won)
		code, _, errs = tried(t, "jobs", "forget", "-url", s.URL, "none")
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "not held")
		code, _, errs = tried(t, "jobs", "forget", "-url", s.URL)
		require.Equal(t, exitUsage, code, errs)
	})
}
