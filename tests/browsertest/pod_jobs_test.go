package browsertest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// This file tests what the pages say about jobs.

const jobError = `upload: 403 <b id="injected"> Forbidden </b>`

func awaitJob(t *testing.T, p *pod, name string, wanted func(api.Job) bool) api.Job {
	t.Helper()
	return awaitJSON(t, p, named("job.json", name), wanted)
}

func hasSucceeded(j api.Job) bool { return !j.LastSuccess.IsZero() }

// failReport makes the runs of reportJob fail after a success. It returns the job's state once a run has failed.
func failReport(t *testing.T, d *deployment) api.Job {
	t.Helper()
	awaitJob(t, d.pods[0], reportJob, hasSucceeded)
	d.inject(t, fault{Error: jobError}, reportJob)
	return awaitJob(t, d.pods[0], reportJob, func(j api.Job) bool { return j.Failed && j.LastFailure != nil && j.LastFailure.Error == jobError })
}

func testFailingJob(t *testing.T, b *browser, d *deployment) {
	failed := failReport(t, d)
	require.NotZero(t, failed.LastSuccess)
	nightly := d.pods[0].config.Nightly
	b.onEachPod(d.pods, func(p *pod) {
		awaitJob(t, p, nightlyJob, func(j api.Job) bool { return j.NextRun.Equal(nightly) && j.Processes == len(d.pods) })
		b.visit(named("job", nightlyJob), showsTime("main", nightly))
		b.visit("jobs", shows("main tr", reportJob, jobError), showsTime("main", failed.LastSuccess), showsTime("main", nightly), hasNoMarkup)
		b.visit(named("job", reportJob), shows("main", jobError), showsTime("main", failed.LastSuccess), hasNoMarkup)
	})
	b.checkLayout("job-failing")
	b.visit("jobs", shows("main", jobError))
	b.checkLayout("jobs")
	require.Empty(t, b.complaints())
}

// A run outlasts several planned times. Later runs do not hide those that were skipped.
func testSkippedRuns(t *testing.T, b *browser, d *deployment) {
	const skipped = 2
	d.inject(t, fault{Hangs: true}, importJob)
	long := d.awaitCall(t, importJob, func(c call) bool { return c.Hangs })
	// The latest planned time is made up, so one more must pass.
	b.visit(named("job", importJob), fmt.Sprintf(`Date.now() > %d`, long.Planned.Add((skipped+1)*jobInterval).UnixMilli()))
	b.onEachPod(d.pods, func(p *pod) {
		j := awaitJob(t, p, importJob, func(j api.Job) bool { return j.NextRunWaits })
		require.Zero(t, j.NextRun, "no planned time is true while the run lasts")
		b.visit(named("job", importJob), fact("Next run")+` === "after the current run"`)
	})
	b.checkLayout("job-long-run")

	d.mend(t, importJob)
	later := d.awaitCall(t, importJob, func(c call) bool { return c.Token > long.Token })
	b.onEachPod(d.pods, func(p *pod) {
		testenv.Await(t, patience, func() error { // a busy machine may skip further runs
			j := awaitJob(t, d.pods[0], importJob, func(j api.Job) bool {
				return j.LastSuccess.After(later.At) && j.Skips != nil && j.Skips.Count >= skipped
			})
			require.NotEmpty(t, j.Skips.Cause)
			b.look(named("job", importJob), "light", 1280, 800)
			return b.check([]string{shows("#losses", fmt.Sprint(j.Skips.Count, " runs were skipped"), j.Skips.Cause)})
		})
	})
	b.checkLayout("job-skipped")
	b.visit("jobs", shows("main tr", importJob, "skipped"))
	b.visit("cluster", shows("#failing-jobs tr", importJob))
	require.Empty(t, b.complaints())
}
