package dashboard

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// runs records the calls of the job "report". They must not overlap, and their tokens must grow.
type runs struct {
	t    *testing.T
	work func(ctx context.Context, planned time.Time) error // may be nil

	mu        sync.Mutex
	planned   []time.Time
	token     fencing.Token
	isRunning bool
}

func (r *runs) call(ctx context.Context, planned time.Time, token fencing.Token) error {
	r.mu.Lock()
	assert.False(r.t, r.isRunning, "the run of %v overlaps another", planned)
	assert.Greater(r.t, token, r.token)
	r.planned, r.token, r.isRunning = append(r.planned, planned), token, true
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.isRunning = false
	}()
	if r.work == nil {
		return nil
	}
	return r.work(ctx, planned)
}

func (r *runs) every(interval time.Duration, opts ...election.Option) program {
	return func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
		return election.Cron(ctx, n, "report", election.Every(interval), r.call, opts...)
	}
}

// seconds returns the planned times so far, rounded down.
func (r *runs) seconds() (all []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, planned := range r.planned {
		all = append(all, int(planned.Sub(midnight).Seconds()))
	}
	return all
}

func workFor(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func isScheduled(planned time.Time, interval time.Duration) bool {
	return planned.Truncate(interval).Equal(planned)
}

func (p *pods) job() api.Job {
	p.t.Helper()
	return decoded[api.Job](p.t, get(p.any(), "/job.json?name=report"))
}

// number returns the field of a job's next request.
func (p *pods) number() string { return strconv.Itoa(p.job().NextRequest) }

// run repeats one request until it has an outcome, as the command-line tool does. planned is the zero time for now.
func (p *pods) run(h http.Handler, number int, planned time.Time) (run *api.RequestedRun, refusal string) {
	fields := []string{"name", "report", "number", strconv.Itoa(number)}
	if !planned.IsZero() {
		fields = append(fields, "planned", planned.Format(time.RFC3339Nano))
	}
	for deadline := time.Now().Add(time.Hour); time.Now().Before(deadline); {
		switch status, done, body := act(p.t, h, RunJob, fields...); status {
		case http.StatusOK:
			return done.Run, ""
		case http.StatusConflict:
			return nil, body
		default:
			assert.Equal(p.t, http.StatusAccepted, status, body)
		}
	}
	return nil, "no outcome within an hour"
}

func (p *pods) mustRun(planned time.Time) api.RequestedRun {
	p.t.Helper()
	run, refusal := p.run(p.any(), p.job().NextRequest, planned)
	require.Empty(p.t, refusal)
	return *run
}

func TestJobShowsItsFailureAfterLaterRunsAndAnUpdate(t *testing.T) {
	testenv.SkipSlow(t) // it simulates an hour
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
			if planned.Equal(at(120)) {
				panic("no <b>rows</b>")
			}
			return nil
		}}
		p.start(r.every(time.Minute))
		advanceTo(130)
		require.Equal(t, "failed", agreed[api.Job](p, "/job.json?name=report").Trouble)
		for _, id := range p.Replicas() {
			p.stop(id)
			p.start(r.every(time.Minute), id)
			pass(5 * time.Second)
		}
		advanceTo(250)
		job := agreed[api.Job](p, "/job.json?name=report")
		require.Equal(t, "lost a run", job.Trouble)
		require.Equal(t, "panic: no <b>rows</b>", job.LastFailure.Error)
		require.Equal(t, []api.Runs{{First: at(120), Last: at(120)}}, job.Missed)
		require.Equal(t, at(300), job.NextRun)
		for _, target := range []string{"/", "/jobs", "/job?name=report"} {
			require.Contains(t, get(p.any(), target).Body.String(), "panic: no &lt;b&gt;rows&lt;/b&gt;", target)
		}

		advanceTo(3800)
		require.Nil(t, decoded[api.Cluster](t, get(p.any(), "/cluster.json")).Failing)
		require.Equal(t, job.LastFailure, p.job().LastFailure)
		require.Equal(t, at(3840), p.job().NextRun, "the published times have been renewed")
		require.Contains(t, get(p.any(), "/job?name=report").Body.String(), "it is still scheduled")

		p.stop(p.Replicas()...)
		p.requireNothingPublished()
		require.True(t, p.job().Unscheduled)
		require.Contains(t, get(p.any(), "/job?name=report").Body.String(), "<summary>Forget this job</summary>")
		_, refusal := p.run(p.any(), 1, time.Time{})
		require.Contains(t, refusal, "No process takes requests")
		require.Contains(t, submit(t, p.any(), "/forget-job?name=report", "deleted"), "was deleted")
		require.Contains(t, submit(t, p.any(), "/forget-job?name=report", "deleted"), "already gone")
	})
}

func TestLongRunsShowTheirSkipsAndOneNextRun(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, _ time.Time) error { return workFor(ctx, 35*time.Second) }}
		p.start(r.every(10 * time.Second))
		advanceTo(15)
		require.Equal(t, at(20), agreed[api.Job](p, "/job.json?name=report").NextRun)
		advanceTo(100)
		job := agreed[api.Job](p, "/job.json?name=report")
		require.Equal(t, []int{10, 40, 80}, r.seconds())
		require.True(t, job.NextRunWaits)
		require.Zero(t, job.NextRun)
		require.EqualValues(t, 5, job.Skips.Count)
		require.Contains(t, job.Skips.Cause, "a long run")
		require.Equal(t, []api.Runs{{First: at(20), Last: at(30)}, {First: at(50), Last: at(70)}}, job.Missed)
		require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome, "a job that is always due must not keep a request waiting")
	})
}

func TestRepeatedRequestStartsOneRun(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, _ time.Time) error { return workFor(ctx, 20*time.Second) }}
		p.start(r.every(2 * time.Minute))
		advanceTo(10)
		first := p.job().NextRequest
		var requests sync.WaitGroup
		for _, h := range p.dashboards {
			requests.Go(func() {
				for range 2 {
					if run, refusal := p.run(h, first, time.Time{}); assert.Empty(t, refusal) {
						assert.Equal(t, []string{api.RunSucceeded, "ann", r.token.String()}, []string{run.Outcome, run.By, run.Token})
					}
				}
			})
		}
		requests.Wait()
		require.Equal(t, []int{10}, r.seconds())
		require.Equal(t, 1, p.log.Count("requested run began", `reason="on call"`))
		require.WithinDuration(t, at(30), p.job().LastSuccess, time.Second)

		_, refusal := p.run(p.any(), first, at(0))
		require.Contains(t, refusal, "Another request came first")
		_, refusal = p.run(p.any(), first+2, time.Time{})
		require.Contains(t, refusal, "has the number "+strconv.Itoa(first+1))
		p.mustRun(time.Time{})
		_, refusal = p.run(p.any(), first, time.Time{})
		require.Contains(t, refusal, "A later request")
		advanceTo(150)
		require.Len(t, r.seconds(), 3)
	})
}

func TestRequestedRunDisplacesNoScheduledRun(t *testing.T) {
	for name, opt := range map[string]election.Option{"at most once": nil, "at least once": election.AtLeastOnce()} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				r := &runs{t: t, work: func(ctx context.Context, planned time.Time) error {
					if isScheduled(planned, 10*time.Second) {
						return workFor(ctx, 6*time.Second)
					}
					return workFor(ctx, 35*time.Second)
				}}
				advanceTo(9)
				p.start(r.every(10*time.Second, opt))
				advanceTo(23)
				require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
				advanceTo(205)
				want := []int{10, 20, 26}
				for second := 30; second <= 200; second += 10 {
					want = append(want, second)
				}
				got := slices.DeleteFunc(r.seconds(), func(second int) bool { return second == 0 }) // the first run of a new job
				require.InDeltaSlice(t, want, got, 1)
				require.Len(t, got, len(want))
				require.Nil(t, p.job().Skips)
			})
		})
	}
}

func TestRequestedRunGivesWayToADeadline(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, planned time.Time) error {
			if isScheduled(planned, time.Minute) {
				return nil
			}
			return workFor(ctx, time.Hour)
		}}
		p.start(r.every(time.Minute, election.StartingDeadline(20*time.Second)))
		advanceTo(30)
		run := p.mustRun(time.Time{})
		require.Equal(t, api.RunFailed, run.Outcome)
		require.Contains(t, run.Error, "StartingDeadline")
		advanceTo(130)
		require.Equal(t, []int{30, 60, 120}, r.seconds())
	})
}

// missRuns makes the job skip the runs from 120 to 240.
func missRuns(p *pods, r *runs) {
	p.start(r.every(time.Minute))
	advanceTo(70)
	p.stop(p.Replicas()...)
	advanceTo(310)
	p.start(r.every(time.Minute))
	advanceTo(320)
	require.Equal(p.t, []api.Runs{{First: at(120), Last: at(240)}}, p.job().Missed)
}

func TestOnlyAMissedRunIsMadeUp(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		failure := errors.New("still down")
		r := &runs{t: t, work: func(_ context.Context, planned time.Time) (err error) {
			if planned.Equal(at(240)) {
				err, failure = failure, nil
			}
			return err
		}}
		missRuns(p, r)
		require.Equal(t, api.RunSucceeded, p.mustRun(at(180)).Outcome)
		require.Equal(t, []api.Runs{{First: at(120), Last: at(120)}, {First: at(240), Last: at(240)}}, p.job().Missed)
		require.Equal(t, "lost a run", p.job().Trouble)
		for second, cause := range map[int]string{60: "It has run", 180: "its outcome is: succeeded", 300: "It has run", 360: "in the future"} {
			_, refusal := p.run(p.any(), p.job().NextRequest, at(second))
			require.Contains(t, refusal, "not among the job's missed runs", second)
			require.Contains(t, refusal, cause)
		}
		require.Equal(t, "still down", p.mustRun(at(240)).Error)
		require.Equal(t, api.RunSucceeded, p.mustRun(at(240)).Outcome)
		require.Contains(t, submit(t, p.any(), "/run-job?name=report&number="+p.number()+"&planned=2026-01-01+00:02:00+UTC", "as on the page"), "Requested run: succeeded")
		require.Equal(t, []int{60, 300, 180, 240, 240, 120}, r.seconds())
		require.Empty(t, p.job().Trouble)
	})
}

func TestUnplannedTimeIsRefused(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		missRuns(p, r)
		run := p.mustRun(at(150))
		require.Equal(t, []string{api.RunRefused, "the job's schedule does not plan this time"}, []string{run.Outcome, run.Error})
		for _, planned := range []string{"", "yesterday", "2026-01-01 00:02:00"} {
			status, _, body := act(t, p.any(), RunJob, "name", "report", "number", "2", "planned", planned)
			require.Equal(t, http.StatusBadRequest, status, body)
		}
		status, _, body := act(t, p.any(), RunJob, "name", "report", "number", p.number(), "plannedTime", at(180).Format(time.RFC3339))
		require.Equal(t, http.StatusBadRequest, status, body)
		require.Contains(t, body, "plannedTime")
		require.Equal(t, []int{60, 300}, r.seconds())
	})
}

func TestRequestedRunWhoseProcessDiesIsNotRepeated(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, planned time.Time) error {
			if planned.Equal(at(180)) {
				return workFor(ctx, time.Hour)
			}
			return nil
		}}
		missRuns(p, r)
		number := p.job().NextRequest
		_, done, _ := act(t, p.any(), RunJob, "name", "report", "number", p.number(), "planned", at(180).Format(time.RFC3339))
		require.Equal(t, api.RunRunning, done.Run.Outcome)
		for _, id := range p.Replicas() {
			if ownerOf(id) == done.Run.Owner {
				p.crash(id)
			}
		}
		pass(20 * time.Second)
		run, _ := p.run(p.any(), number, at(180))
		require.Equal(t, []string{api.RunUnknown, done.Run.Owner}, []string{run.Outcome, run.Owner})
		require.Equal(t, []api.Runs{{First: at(120), Last: at(120)}, {First: at(240), Last: at(240)}}, p.job().Missed)
		_, refusal := p.run(p.any(), number+1, at(180))
		require.Contains(t, refusal, "not among the job's missed runs")
		advanceTo(430)
		require.Equal(t, []int{60, 300, 180, 360, 420}, r.seconds())
	})
}

func TestRequestEndsTheWaitForARetry(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
			if isScheduled(planned, time.Hour) {
				return errors.New("down")
			}
			return nil
		}}
		p.start(r.every(time.Hour, election.AtLeastOnce()))
		advanceTo(300)
		require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
		require.Less(t, time.Since(at(300)), 2*time.Second)
		require.Contains(t, p.mustRun(at(0)).Error, "by itself")
		before := len(r.seconds())
		pass(5 * time.Minute)
		require.InDelta(t, 5, len(r.seconds())-before, 1, "the retries go on at their pace")
	})
}

func TestForgettingALiveJobRepeatsNoRequest(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, _ time.Time) error { return workFor(ctx, 20*time.Second) }}
		p.start(r.every(time.Hour))
		advanceTo(10)
		number := p.job().NextRequest
		act(t, p.any(), RunJob, "name", "report", "number", p.number())
		require.NoError(t, p.Node(1).Admin().ForgetJob(t.Context(), "report"))
		pass(time.Minute)
		p.run(p.any(), number, time.Time{})
		pass(time.Minute)
		require.Equal(t, []int{10}, r.seconds())
		require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
		require.Len(t, r.seconds(), 2)
	})
}

func TestForgettingALiveJobEndsItsOffers(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		missRuns(p, &runs{t: t})
		require.NoError(t, p.Node(1).Admin().ForgetJob(t.Context(), "report"))
		advanceTo(370)
		require.Empty(t, p.job().Missed, "a request that the record no longer shows may have made them up")
	})
}

func TestEndedRequestDoesNotSeemToRunAgain(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, _ time.Time) error { return workFor(ctx, 20*time.Second) }}
		p.start(r.every(time.Minute))
		advanceTo(10)
		p.mustRun(time.Time{})
		p.stop(p.Replicas()...)
		pass(time.Second) // or the new calls may still find the history
		p.requireNothingPublished()
		p.start(r.every(time.Minute))
		advanceTo(70)
		require.Equal(t, api.RunUnknown, p.job().Request.Outcome)
	})
}

func TestSpanOfOneScheduleOffersNoRunOfAnother(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
			if isScheduled(planned, time.Minute) {
				return errors.New("the old release fails")
			}
			return nil
		}}
		p.start(r.every(time.Minute), 1)
		advanceTo(10)
		p.start(func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
			return election.Cron(ctx, n, "report", halfPast{}, r.call)
		}, 2)
		advanceTo(160)
		p.stop(1)
		require.Equal(t, []int{30, 60, 90, 120, 150}, r.seconds())
		_, refusal := p.run(p.any(), p.job().NextRequest, at(90))
		require.Contains(t, refusal, "not among the job's missed runs")
	})
}

// halfPast plans the second 30 of each minute.
type halfPast struct{}

func (halfPast) Next(t time.Time) time.Time {
	return election.Every(time.Minute).Next(t.Add(-30 * time.Second)).Add(30 * time.Second)
}

func TestRequestedRunLeavesTimeForARetry(t *testing.T) {
	for name, opt := range map[string]election.Option{"until the next run": nil, "until the deadline": election.StartingDeadline(5 * time.Minute)} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				r := &runs{t: t, work: func(ctx context.Context, planned time.Time) error {
					switch {
					case !isScheduled(planned, 10*time.Minute):
						return workFor(ctx, 15*time.Minute)
					case time.Now().Before(at(200)):
						return errors.New("down")
					}
					return nil
				}}
				p.start(r.every(10*time.Minute, election.AtLeastOnce(), opt))
				advanceTo(180)
				p.mustRun(time.Time{})
				advanceTo(1150)
				require.True(t, p.job().LastFailure.MadeUp)
				require.Empty(t, p.job().Missed)
			})
		})
	}
}
