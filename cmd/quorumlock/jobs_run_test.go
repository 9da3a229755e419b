package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// startJob starts three pods that schedule the job "report", and returns the URLs of their dashboards.
func startJob(t *testing.T, every time.Duration, run func(context.Context, time.Time, fencing.Token) error) []string {
	urls := startPods(t, 3, func(ctx context.Context, n *quorumlock.Node) error {
		return election.Cron(ctx, n, "report", election.Every(every), run)
	})
	awaitOutput(t, "3 processes", "job", "-url", urls[0], "report")
	return urls
}

func TestMissedRunIsMadeUp(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var isRepaired atomic.Bool
		type call struct {
			planned time.Time
			token   fencing.Token
		}
		calls := make(chan call, 10)
		urls := startJob(t, time.Minute, func(_ context.Context, planned time.Time, token fencing.Token) error {
			calls <- call{planned, token}
			if !isRepaired.Load() {
				return errors.New("no database")
			}
			return nil
		})
		failed := <-calls
		awaitOutput(t, "missed:", "job", "-url", urls[0], "report")
		for _, url := range urls {
			require.Regexp(t, `\nreport .* failed +- +`+formatTime(failed.planned.Add(time.Minute))+` +- +failed +failed \w+ ago: no database\n`,
				succeeding(t, "jobs", "-url", url))
			require.Regexp(t, `^Jobs that need attention: 1\n.*\nreport .*no database\n`, succeeding(t, "status", "-url", url))
		}
		advice := regexp.MustCompile(`quorumlock jobs run -planned (\S+) report\n`).FindStringSubmatch(succeeding(t, "job", "-url", urls[1], "report"))
		require.NotNil(t, advice)

		code, out, errs := tried(t, "jobs", "run", "-url", urls[1], "-planned", advice[1], "report")
		require.Equal(t, exitFailed, code, errs)
		require.Regexp(t, `^failed: the run of report, on web-\d, .*\nerror: no database\n`, out)
		<-calls

		isRepaired.Store(true)
		out = succeeding(t, "jobs", "run", "-url", urls[2], "-planned", advice[1], "report")
		madeUp := <-calls
		require.True(t, madeUp.planned.Equal(failed.planned))
		require.Regexp(t, `^succeeded: the run of report, on web-\d, with token `+madeUp.token.String()+`, planned for `+advice[1]+"\n$", out)
		awaitOutput(t, "no database (made up since)", "job", "-url", urls[0], "report")

		code, _, errs = tried(t, "jobs", "run", "-url", urls[0], "-planned", advice[1], "report")
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "no run was started")
		require.Empty(t, calls)
	})
}

func TestRepeatedRequestFollowsTheRun(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var runs atomic.Int32
		finish := make(chan struct{})
		urls := startJob(t, 24*time.Hour, func(ctx context.Context, _ time.Time, _ fencing.Token) error {
			runs.Add(1)
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return nil
		})
		code, _, errs := tried(t, "jobs", "run", "-url", urls[0], "-by", "anna", "-wait", "10s", "report")
		require.Equal(t, exitFailed, code)
		require.Regexp(t, "no outcome after 10s. The run may still happen.* quorumlock job report\n", errs)

		require.Regexp(t, `\nreport .* running-on-request `, succeeding(t, "jobs", "-url", urls[2]))

		var out, progress lines
		over := make(chan int, 1)
		go func() {
			over <- dispatch(soon(t), []string{"jobs", "run", "-json", "-url", urls[1], "report"}, &out, &progress)
		}()
		progress.await(t, "anna has requested such a run already")
		close(finish)
		require.Zero(t, <-over, progress.String())
		var result api.Done
		require.NoError(t, json.Unmarshal([]byte(out.String()), &result))
		require.Equal(t, api.RunSucceeded, result.Run.Outcome)
		require.EqualValues(t, 1, runs.Load())
		require.NotRegexp(t, ` (new|running\S*) `, succeeding(t, "jobs", "-url", urls[1]))

		succeeding(t, "jobs", "run", "-url", urls[2], "report")
		require.EqualValues(t, 2, runs.Load(), "a request after the outcome is a new one")
	})
}

func TestUnknownJobIsNoWrongURL(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := startJob(t, time.Hour, func(context.Context, time.Time, fencing.Token) error { return nil })[0]
		for _, args := range [][]string{{"job"}, {"jobs", "run"}} {
			code, _, errs := tried(t, append(args, "-url", url, "other")...)
			require.Equal(t, exitFailed, code)
			require.Contains(t, errs, "404")
			require.NotContains(t, errs, urlAdvice)
			require.NotContains(t, errs, "earlier release")
		}
		require.Equal(t, []string{"report"}, offered(t, url, "jobs run", ""))
	})
}

func TestForgettingALiveJobWarns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := startJob(t, time.Hour, func(context.Context, time.Time, fencing.Token) error { return nil })[0]
		code, out, errs := tried(t, "jobs", "forget", "-url", url, "report")
		require.Zero(t, code, errs)
		require.Contains(t, out, "done: forget-job")
		require.Contains(t, errs, "warning: report is still scheduled by 3 processes")
	})
}

// scriptedJob serves a job, and answers each request for a run with the next status. It returns the numbers of the requests.
func scriptedJob(t *testing.T, job func(requests int) api.Job, statuses ...int) (url string, numbers chan string) {
	numbers = make(chan string, len(statuses))
	return newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_ = json.NewEncoder(w).Encode(job(len(numbers)))
			return
		}
		var fields struct{ Number string }
		_ = json.NewDecoder(r.Body).Decode(&fields)
		w.WriteHeader(statuses[len(numbers)])
		numbers <- fields.Number
		_ = json.NewEncoder(w).Encode(api.Done{Done: "run-job", Run: &api.RequestedRun{Outcome: api.RunSucceeded}})
	})).URL, numbers
}

func TestRequestKeepsItsNumberAfterAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url, numbers := scriptedJob(t, func(requests int) api.Job { return api.Job{NextRequest: 7 + requests} }, http.StatusBadGateway, http.StatusOK)
		succeeding(t, "jobs", "run", "-url", url, "report")
		require.Equal(t, []string{"7", "7"}, []string{<-numbers, <-numbers})
	})
}

func TestSimultaneousRequestsShareOnlyAnEqualRun(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for makesUp, want := range map[bool]int{false: 0, true: exitFailed} {
			url, _ := scriptedJob(t, func(requests int) api.Job {
				return api.Job{NextRequest: 7 + requests, Request: &api.RequestedRun{Number: 6 + requests, Outcome: api.RunSucceeded, MakesUp: makesUp}}
			}, http.StatusConflict)
			code, _, errs := tried(t, "jobs", "run", "-url", url, "report")
			require.Equal(t, want, code, errs)
		}
	})
}
