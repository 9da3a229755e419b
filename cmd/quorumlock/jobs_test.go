package main

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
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
		require.Regexp(t, `NAME +LAST TICK +CLAIMED BY +AGE +STUCK FOR +NOTE .*\nnightly +2026-02-11T16:\S+Z +replica \S+:\d+ +\d+s +(999h59m|1000h0m)\d+s +- .*\nweekly +2026-01-01T00:\S+Z +replica \S+:\d+ +\d+s +- +- .*\n`, out)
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
		require.Contains(t, errs, `no job named "none"`)
		code, _, errs = tried(t, "jobs", "forget", "-url", s.URL)
		require.Equal(t, exitUsage, code, errs)
	})
}

func TestJobsShowTimeHostAndNote(t *testing.T) {
	t.Parallel()
	for want, j := range map[string]api.Job{
		"7 client 4294967297 unknown - -":                        {}, // as from an older server
		"2026-12-31T00:02:00.5Z client web/17 unknown - running": {Running: true, Planned: time.UnixMilli(1798675320500), Owner: "web/17"},
		"7 departed process unknown - skipped":                   {Departed: true, Skipped: true},
		"7 earlier cluster unknown - failed":                     {Restored: true, Failed: true},
	} {
		j.Name, j.Tick, j.Replica, j.Client = "nightly", "7", 4294967297, true
		code, out, errs := tried(t, "jobs", "-url", serveJSON(t, map[string]any{"jobs.json": api.Jobs{Jobs: []api.Job{j}}}))
		require.Zero(t, code, errs)
		_, row, _ := strings.Cut(out, "nightly")
		require.Equal(t, strings.Fields(want+" - - - - -"), strings.Fields(row))
	}
}

func TestAJobThatNeverRanIsForgotten(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		s := serve(t, n)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := election.Cron(ctx, n, "trial", election.Every(time.Hour), func(context.Context, time.Time, fencing.Token) error { return nil })
		require.ErrorIs(t, err, context.DeadlineExceeded)

		code, out, errs := tried(t, "jobs", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Regexp(t, `\ntrial +- +no process +- +- +new +- +unscheduled `, out)
		code, _, errs = tried(t, "jobs", "forget", "-url", s.URL, "-by", "anna", "-reason", "left", "trial")
		require.Zero(t, code, errs)
		_, out, _ = tried(t, "jobs", "-url", s.URL)
		require.NotContains(t, out, "trial")
	})
}

func TestJobShowsSkipsAndRunsThatMayHaveHappened(t *testing.T) {
	t.Parallel()
	first := time.Date(2026, 1, 1, 2, 0, 0, 0, time.UTC)
	j := api.Job{
		Name: "nightly", NextRunWaits: true, Trouble: "skipped",
		LastFailure: &api.JobFailure{At: first.Add(-time.Hour), Error: "no database"},
		Skips:       &api.JobSkips{At: first, Count: 3, Cause: "no quorum"},
		Missed:      []api.Runs{{First: first, Last: first.Add(48 * time.Hour), MayHaveRun: true}},
	}
	url := serveJSON(t, map[string]any{"job.json": j, "jobs.json": api.Jobs{Jobs: []api.Job{j}}})
	require.Regexp(t, ` waiting +3 +skipped +skipped \w+ ago: no quorum\n`, succeeding(t, "jobs", "-url", url))
	require.Regexp(t, `missed: +2026-01-01T02:00:00Z to 2026-01-03T02:00:00Z \(may have run\)\n`, succeeding(t, "job", "-url", url, "nightly"))
}
