package main

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

func TestWrongNameLeadsToTheRightCommand(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := startPods(t, 1, func(ctx context.Context, n *quorumlock.Node) error {
			spreadEnded := make(chan error)
			go func() { spreadEnded <- spreadOf([]string{"acme"}, func(string) error { return nil })(ctx, n) }()
			_ = election.Cron(ctx, n, "billing", election.Every(time.Hour), func(context.Context, time.Time, fencing.Token) error { return nil })
			return <-spreadEnded
		})[0]
		awaitElection(t, url, "tenant/acme", isRunning)
		awaitOutput(t, "1 process", "job", "-url", url, "billing")

		for command, next := range map[string]string{
			"yield acme":                  "elections -find acme",
			"retry acme":                  "elections -find acme",
			"yield billing":               "job billing",
			"retry billing":               "job billing",
			"retry tenant/acme":           "election tenant/acme",
			"job tenant/acme":             "election tenant/acme",
			"jobs run tenant/acme":        "election tenant/acme",
			"jobs forget tenant/acme":     "election tenant/acme",
			"force-release tenant/acme 1": "lock tenant/acme",
		} {
			code, out, errs := tried(t, append(strings.Fields(command), "-url", url)...)
			require.Equal(t, exitFailed, code, command)
			require.Empty(t, out, command)
			require.Contains(t, errs, "\n    quorumlock "+next+"\n", command)
		}
		require.Contains(t, succeeding(t, "election", "-url", url, "billing"), "\n    quorumlock job billing\n")

		for command, note := range map[string]string{
			"failing acme":               "No failing key or singleton matches the prefix acme.\n" + keysAndJobsNote + "\n",
			"failing -find ACME tenant/": "No failing key or singleton matches the prefix tenant/ and -find ACME (case-sensitive).\n" + keysAndJobsNote + "\n",
			"elections -find ACME":       "No key or singleton matches -find ACME (case-sensitive).\n" + keysAndJobsNote + "\n",
			"jobs tenant/":               "No job matches the prefix tenant/.\nKeys and singletons are in quorumlock elections.\n",
			"failing -json acme":         "",
			"failing":                    "",
			"jobs bill":                  "",
		} {
			code, _, errs := tried(t, append(strings.Fields(command), "-url", url)...)
			require.Zero(t, code, command)
			require.Equal(t, note, errs, command)
		}
	})
}

func TestRetryQuotesTheNameInItsNextStep(t *testing.T) {
	t.Parallel()
	url := serveJSON(t, map[string]any{"retry": api.Done{Done: "retry"}})
	require.Contains(t, succeeding(t, "retry", "-url", url, "--", "-a b"), "\n    quorumlock election -- '-a b'\n")
}

func TestOnlyANewAttemptIsCalledRunning(t *testing.T) {
	t.Parallel()
	const failed = "its function has failed"
	later := time.Now().Add(time.Hour)
	for _, c := range []struct {
		election api.Election
		want     bool
	}{
		{api.Election{Spread: "tenant/", Session: "1", Problem: failed}, true},
		{api.Election{Spread: "tenant/", Session: "1", Problem: failed, NextRetry: later}, false},
		{api.Election{Session: "1", Problem: failed, NextRetry: later}, true},
		{api.Election{Problem: failed, NextRetry: later}, false},
		{api.Election{Session: "1", Problem: failed, Stale: true}, false},
		{api.Election{Session: "1", Problem: "its function ignores that its term has ended", Attempts: 2}, false},
		{api.Election{Spread: "tenant/", Problem: "its lock is refused"}, false},
	} {
		c.election.State = api.StateFailing
		require.Equal(t, c.want, strings.Contains(formatElection(c.election), "A new attempt is running"), "%+v", c.election)
	}
}

func TestUnknownRunHasANextStep(t *testing.T) {
	t.Parallel()
	run := &api.RequestedRun{Outcome: api.RunUnknown}
	url := serveJSON(t, map[string]any{
		"job.json": api.Job{Name: "report", Trouble: "failed", Request: run},
		"run-job":  api.Done{Done: "run-job", Run: run},
	})
	require.Regexp(t, `(?s)Next step: The requested run .* shut down.*before you run it again.*Next step: Repair`, succeeding(t, "job", "-url", url, "report"))
	code, out, _ := tried(t, "jobs", "run", "-url", url, "report")
	require.Equal(t, exitFailed, code)
	require.Regexp(t, `(?s)^unknown: .* shut down.*before you run it again`, out)
}

func TestForgetWarnsBeforeItsRequest(t *testing.T) {
	t.Parallel()
	var out, errs lines
	printedBefore := make(chan string, 1)
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			printedBefore <- errs.String()
		}
		_ = json.NewEncoder(w).Encode(api.Job{Name: "report", Processes: 2})
	}))
	require.Zero(t, dispatch(soon(t), []string{"jobs", "forget", "-url", s.URL, "report"}, &out, &errs))
	require.Contains(t, <-printedBefore, "warning: report is still scheduled")
}
