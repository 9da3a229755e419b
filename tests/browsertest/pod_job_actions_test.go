package browsertest

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// This file tests the actions for jobs. An engineer takes them on a phone, through the proxy.

// keepRequest saves what a form would send, so that repeatRequest can send it from a later page.
func (b *browser) keepRequest(form string) {
	b.t.Helper()
	eval[bool](b, fmt.Sprintf(`(form => {
		sessionStorage.action = form.action;
		sessionStorage.body = new URLSearchParams(new FormData(form));
		return true;
	})(document.querySelector(%q))`, form+" form"))
}

// repeatRequest sends the saved form to each pod at once. It passes by the script that ignores a double click.
func (b *browser) repeatRequest(d *deployment) {
	b.t.Helper()
	eval[bool](b, fmt.Sprintf(`window.answers = [], Array.from({length: %d}, () =>
		fetch(sessionStorage.action, {method: "POST", body: new URLSearchParams(sessionStorage.body)}).then(a => answers.push(a.status))), true`, len(d.pods)))
	b.until(fmt.Sprintf(`answers.length === %d`, len(d.pods)))
	require.Equal(b.t, slices.Repeat([]int{http.StatusOK}, len(d.pods)), eval[[]int](b, `answers`))
}

func testRunNow(t *testing.T, b *browser, d *deployment) {
	const reason = "a customer needs the file today"
	page := named("job", nightlyJob)
	d.inject(t, fault{Hangs: true}, nightlyJob)
	b.visit(page, shows("#run-now"))
	b.fill("#run-now", engineer, reason)
	b.checkLayout("run-now-form")
	b.keepRequest("#run-now")
	b.submit("#run-now")
	b.until(shows("#request", api.RunRunning, engineer))
	run := d.awaitCall(t, nightlyJob, func(c call) bool { return c.Hangs })
	require.NotZero(t, run.Token)
	awaitJSON(t, d.pods[0], named("lock.json", nightlyJob+"#singleton"), func(l api.Lock) bool {
		return len(l.Holders) == 1 && l.Holders[0].Token == run.Token.String()
	})
	b.repeatRequest(d)

	d.mend(t, nightlyJob)
	b.timeUntil("the page showed the outcome", shows("#request", api.RunSucceeded, engineer, run.Pod))
	b.checkLayout("run-now-done")
	b.repeatRequest(d)
	j := awaitJob(t, d.pods[0], nightlyJob, func(j api.Job) bool { return j.Request != nil && j.Request.Outcome == api.RunSucceeded })
	require.Equal(t, run.Token.String(), j.Request.Token)
	require.True(t, j.NextRun.Equal(d.pods[0].config.Nightly), "the planned run stays, but the next is at %v", j.NextRun)
	d.awaitLog(t, nightlyJob, engineer, reason)

	// A new request runs again. A second run of the first request would have come before it.
	d.inject(t, fault{Error: jobError}, nightlyJob)
	b.visit(page, shows("#run-now"))
	b.fill("#run-now", engineer, "once more")
	b.submit("#run-now")
	b.until(shows("#request", api.RunFailed, jobError), hasNoMarkup)
	b.checkLayout("run-now-failed")
	second := d.awaitCall(t, nightlyJob, func(c call) bool { return c.Fails })
	require.Equal(t, []call{run, second}, d.callsOf(nightlyJob))
	require.Empty(t, b.complaints())
}

func testRunMissed(t *testing.T, b *browser, d *deployment) {
	const reason = "the bucket accepts uploads again"
	failed := failReport(t, d)
	d.mend(t, reportJob)
	awaitJob(t, d.pods[0], reportJob, func(j api.Job) bool { return j.LastSuccess.After(failed.LastFailure.At) })
	b.visit("cluster", shows("#failing-jobs tr", reportJob, jobError)) // the later success does not hide the loss

	missed := failed.LastFailure.Planned
	b.visit(named("job", reportJob), shows("#run-missed"))
	b.fill("#run-missed", engineer, reason)
	b.run(chromedp.SetValue("#run-missed [name=planned]", missed.UTC().Format(time.RFC3339)))
	b.checkLayout("run-missed-form")
	b.keepRequest("#run-missed")
	b.submit("#run-missed")
	b.until(shows("#request", api.RunSucceeded, engineer), showsTime("#request", missed))
	b.checkLayout("run-missed-done")
	b.repeatRequest(d)

	repeatedAt := time.Now()
	d.awaitCall(t, reportJob, func(c call) bool { return c.Planned.After(repeatedAt) }) // the schedule goes on
	runs := slices.DeleteFunc(d.callsOf(reportJob), func(c call) bool { return !c.Planned.Equal(missed) })
	require.Len(t, runs, 2, "the run that has failed, and the requested one")
	require.False(t, runs[1].Fails)
	d.awaitLog(t, reportJob, engineer, reason)
	require.Empty(t, b.complaints())
}

func testForget(t *testing.T, b *browser, d *deployment) {
	const reason, warning = "the last release has removed it", "Warning"
	page := named("job", cleanupJob)
	awaitJob(t, d.pods[0], cleanupJob, hasSucceeded)
	b.visit(page, shows("#forget"))
	b.click("#forget summary")
	b.until(shows("#forget", "still scheduled", warning))
	b.checkLayout("forget-live")

	d.inject(t, fault{Unscheduled: true}, cleanupJob)
	awaitJob(t, d.pods[0], cleanupJob, func(j api.Job) bool { return j.Unscheduled })
	b.visit(page, shows("#forget"), fmt.Sprintf(`!document.querySelector("#forget").textContent.includes(%q)`, warning), "!"+shows("#run-now"))
	b.fill("#forget", engineer, reason)
	b.checkLayout("forget-form")
	require.Empty(t, b.complaints()) // not later: a renewal of the job's page may rightly get status 404 while the form is under way
	b.submit("#forget")
	b.until(shows("main [role=status]", "Done"))
	b.onEachPod(d.pods, func(*pod) { b.visit("jobs", shows("main", reportJob), "!"+shows("main", cleanupJob)) })
	d.awaitLog(t, cleanupJob, engineer, reason)
}
