//go:build unix

package upgradetest

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A requested run adds a register to the job's record, which d59d7776 does not know. That release must still run the job, beside
// the working tree and after a rollback. It must also keep the register, or a repeated request would start a second run.
func TestRequestedRunThroughARollback(t *testing.T) {
	t.Parallel()
	const job = "report"
	c := newCluster(t, protocol.Replica{Groups: 2}, 1, 2, 3)
	updated, old := c[0], c[1]
	require.NoError(t, updated.open(t, current))
	c[1:].start(t, d59d7776)
	updated.must("Ready", none)
	c.awaitMaxLevel()
	var runs []int64
	finishJob := func(r *replica) {
		since := time.Now().UnixMilli()
		testenv.Eventually(t, r.name+" makes a scheduled run", func() bool {
			return slices.ContainsFunc(ask[[]int64](r.process, "JobRuns", none), func(planned int64) bool { return planned > since })
		})
		r.must("StopJob", none)
		runs = append(runs, ask[[]int64](r.process, "JobRuns", none)...)
	}

	old.must("StartJob", job)
	updated.must("StartJob", job)
	first := requestRun(updated.process, job)
	require.Contains(t, ask[[]int64](updated.process, "JobRuns", none), first.Planned.UnixMilli())
	finishJob(old)
	finishJob(updated)

	updated.restart(t, d59d7776)
	updated.must("StartJob", job)
	finishJob(updated)
	jobs := askDashboard[api.Jobs](updated.process, protocol.DashboardRequest{Route: "jobs.json"}).Jobs
	require.NotEmpty(t, jobs)
	for _, j := range jobs {
		require.Zero(t, j.Ahead, "%s is shown as stuck", j.Name)
	}

	updated.restart(t, current)
	updated.must("StartJob", job)
	require.Greater(t, requestRun(updated.process, job).Number, first.Number)
	finishJob(updated)
	slices.Sort(runs)
	require.Equal(t, runs, slices.Compact(slices.Clone(runs)), "a run was repeated")
}

// requestRun runs a job now.
func requestRun(p *process, job string) *api.RequestedRun {
	p.t.Helper()
	var shown api.Job
	testenv.Eventually(p.t, p.name+" takes requests", func() bool {
		jobs := askDashboard[api.Jobs](p, protocol.DashboardRequest{Route: "jobs.json?prefix=" + job}).Jobs
		if len(jobs) > 0 {
			shown = jobs[0]
		}
		return shown.Processes > 0
	})
	request := protocol.DashboardRequest{Route: "run-job", JSON: fmt.Sprintf(`{"name":%q,"number":"%d","by":"ops","reason":"test"}`, job, shown.NextRequest)}
	var done api.Done
	testenv.Eventually(p.t, "the requested run ends", func() bool {
		done = askDashboard[api.Done](p, request)
		return done.Waiting == ""
	})
	require.Equal(p.t, api.RunSucceeded, done.Run.Outcome, done.Run.Error)
	return done.Run
}

func askDashboard[T any](p *process, request protocol.DashboardRequest) (response T) {
	p.t.Helper()
	require.NoError(p.t, json.Unmarshal(ask[[]byte](p, "Dashboard", request), &response))
	return response
}
