package election_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// second returns a time in a bubble, which begins at 0.
func second(s int) time.Time { return time.Date(2000, 1, 1, 0, 0, s, 0, time.UTC) }

func advanceTo(s int) { simtest.Elapse(time.Until(second(s))) }

type scheduleFunc func(time.Time) time.Time

func (f scheduleFunc) Next(t time.Time) time.Time { return f(t) }

var eachMinute = election.Every(time.Minute)

// A cronJob records the attempts and the log of the job "report".
type cronJob struct {
	t    *testing.T
	work func(ctx context.Context, a attempt) error // may be nil
	opts []election.Option                          // for every call of Cron

	mu       sync.Mutex
	attempts []attempt
	log      bytes.Buffer
}

type attempt struct {
	number, planned, began int // from 1, and in seconds
	node                   *quorumlock.Node
	token                  fencing.Token
}

// start calls Cron at each node until stop is called.
func (j *cronJob) start(schedule election.Schedule, opt election.Option, nodes ...*quorumlock.Node) (stop func()) {
	ctx, cancel := context.WithCancel(j.t.Context())
	opts := append([]election.Option{opt, election.Logger(slog.New(slog.NewTextHandler(j, nil)))}, j.opts...)
	var calls sync.WaitGroup
	for _, n := range nodes {
		calls.Go(func() {
			err := election.Cron(ctx, n, "report", schedule, func(ctx context.Context, planned time.Time, token fencing.Token) error {
				j.mu.Lock()
				a := attempt{len(j.attempts) + 1, int(planned.Sub(second(0)).Seconds()), int(time.Since(second(0)).Seconds()), n, token}
				j.attempts = append(j.attempts, a)
				j.mu.Unlock()
				if assert.Equal(j.t, time.UTC, planned.Location()); j.work == nil {
					return nil
				}
				return j.work(ctx, a)
			}, opts...)
			assert.True(j.t, ctx.Err() != nil && errors.Is(err, ctx.Err()) || errors.Is(err, quorumlock.ErrClosed), "Cron returned %v", err)
		})
	}
	return func() {
		cancel()
		calls.Wait()
	}
}

func (j *cronJob) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.log.Write(line)
}

func (j *cronJob) logged() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.log.String()
}

func (j *cronJob) all() []attempt {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.attempts)
}

func (j *cronJob) planned() (seconds []int) {
	for _, a := range j.all() {
		seconds = append(seconds, a.planned)
	}
	return seconds
}

// withJob runs a test with three of five replicas on the simulated log.
func withJob(t *testing.T, test func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node)) {
	playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
		advanceTo(10)
		test(t, x, &cronJob{t: t}, []*quorumlock.Node{x.Node(1), x.Node(2), x.Node(3)})
	})
}

func totals(nodes ...*quorumlock.Node) (sum quorumlock.JobStats) {
	for _, n := range nodes {
		s := n.Stats().Jobs["report"]
		sum.Failures, sum.Skips = sum.Failures+s.Failures, sum.Skips+s.Skips
	}
	return sum
}

func onlyJob(t *testing.T, n *quorumlock.Node) quorumlock.JobInfo {
	jobs, err := n.Jobs(simtest.Soon(t), "")
	require.NoError(t, err)
	require.Len(t, jobs, 1)
	return jobs[0]
}

func TestCronMakesUpTheLatestMissedRun(t *testing.T) {
	for name, c := range map[string]struct {
		stopAt int
		want   []int
		skips  uint64
	}{"after a run": {70, []int{60, 240, 300}, 2}, "before the first": {20, []int{240, 300}, 3}} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				stop := j.start(eachMinute, nil, nodes...)
				advanceTo(c.stopAt)
				stop()
				require.Empty(t, j.logged())
				require.Empty(t, nodes[0].Stats().Jobs)

				advanceTo(250)
				defer j.start(eachMinute, nil, nodes...)()
				advanceTo(310)
				require.Equal(t, c.want, j.planned())
				require.Equal(t, quorumlock.JobStats{Skips: c.skips}, totals(nodes...))
				require.Contains(t, j.logged(), "last=2000-01-01T00:03:00")
				for _, n := range nodes {
					require.Equal(t, second(360), n.Stats().Jobs["report"].Due)
					require.WithinRange(t, n.Stats().Jobs["report"].LastSuccess, second(300), second(302))
				}
			})
		})
	}
}

func TestCronRunsDoNotOverlap(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = func(ctx context.Context, a attempt) error {
			if a.number == 1 {
				assert.Equal(t, second(120), a.node.Stats().Jobs["report"].Due, "a long run is not overdue")
				<-time.After(130 * time.Second)
			}
			return a.node.Do(ctx, "report", func(context.Context, fencing.Token) error { return nil })
		}
		defer j.start(eachMinute, nil, nodes...)()
		advanceTo(130)
		require.True(t, onlyJob(t, nodes[0]).Running)
		require.Contains(t, j.logged(), "longer than its interval")
		advanceTo(200)
		require.False(t, onlyJob(t, nodes[0]).Running)
		require.Equal(t, []int{60, 180}, j.planned())
		long, next := j.all()[0], j.all()[1]
		require.GreaterOrEqual(t, next.began, 190)
		require.Greater(t, next.token, long.token)
		require.InDelta(t, 130, long.node.Stats().Jobs["report"].LastDuration.Seconds(), 1)
		require.Equal(t, quorumlock.JobStats{Skips: 1}, totals(nodes...))
	})
}

func TestCronReportsAFailedRunAndGoesOn(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = func(_ context.Context, a attempt) error {
			switch a.number {
			case 1:
				return fmt.Errorf("the database is down: %w", quorumlock.ErrClosed)
			case 2:
				panic("a bug")
			}
			return nil
		}
		defer j.start(eachMinute, nil, nodes...)()
		advanceTo(170)
		require.Equal(t, quorumlock.JobStats{Failures: 2}, totals(nodes...))
		require.Regexp(t, `(?s)the database is down.*panic: a bug.*cron_test.go`, j.logged())
		require.True(t, onlyJob(t, nodes[0]).Failed)
		require.Equal(t, second(60), nodes[0].Stats().Jobs["report"].Due)
		advanceTo(190)
		require.Equal(t, []int{60, 120, 180}, j.planned())
		require.False(t, onlyJob(t, nodes[0]).Failed)
	})
}

func TestCronAfterADeathInARun(t *testing.T) {
	for name, c := range map[string]struct {
		opt  election.Option
		want []int
	}{"default": {nil, []int{60}}, "AtLeastOnce": {election.AtLeastOnce(), []int{0, 60, 60}}} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				var died atomic.Bool
				j.work = func(ctx context.Context, a attempt) error {
					if a.planned == 60 && !died.Swap(true) {
						assert.NoError(t, a.node.Close())
						assert.ErrorIs(t, context.Cause(ctx), quorumlock.ErrLost)
					}
					return nil
				}
				defer j.start(eachMinute, c.opt, nodes...)()
				advanceTo(110)
				require.Equal(t, c.want, j.planned())
				require.Equal(t, quorumlock.JobStats{Failures: 1}, totals(nodes...))
				require.Contains(t, j.logged(), "its process died")
			})
		})
	}
}

func TestCronRetriesWithOneBackoffUntilTheNextRun(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = func(_ context.Context, a attempt) error {
			if a.planned == 0 {
				return errors.New("the database is down")
			}
			return nil
		}
		defer j.start(election.Every(4*time.Minute), election.AtLeastOnce(), nodes...)()
		advanceTo(310)
		var began []int
		for _, a := range j.all() {
			began = append(began, a.began-10)
		}
		require.Equal(t, []int{0, 1, 2, 4, 8, 16, 32, 64, 128, 192, 230}, began)
		require.Equal(t, 240, j.planned()[10])
		require.NotSame(t, j.all()[1].node, j.all()[2].node, "the failure may be that of one process")
	})
}

func TestCronRecordsARunThatEndsDuringAShutdown(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = func(context.Context, attempt) error {
			<-time.After(10 * time.Second)
			return nil
		}
		j.opts = []election.Option{election.Drain(0)}
		stop := j.start(eachMinute, election.AtLeastOnce(), nodes[0])
		advanceTo(12)
		defer j.start(eachMinute, election.AtLeastOnce(), nodes[1])()
		stop()
		advanceTo(50)
		require.Equal(t, []int{0}, j.planned())
		require.Regexp(t, `^.*the job is new.*\n$`, j.logged())
	})
}

// kubernetes#63371: a changed schedule starts a run that nobody had planned.
func TestCronWithAChangedSchedule(t *testing.T) {
	moved := scheduleFunc(func(t time.Time) time.Time { return eachMinute.Next(t.Add(-20 * time.Second)).Add(20 * time.Second) })
	for name, c := range map[string]struct {
		schedule election.Schedule
		want     []int
		unknown  int
	}{
		"moved":      {moved, []int{60, 120, 140, 200}, 1},
		"more often": {election.Every(20 * time.Second), []int{60, 120, 140, 200}, 2},
		"less often": {election.Every(100 * time.Second), []int{60, 120, 200}, 1},
	} {
		for _, opt := range []election.Option{nil, election.AtLeastOnce()} {
			t.Run(name, func(t *testing.T) {
				withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
					stopOld := j.start(eachMinute, nil, nodes[0])
					advanceTo(110)
					stop := j.start(c.schedule, opt, nodes[1:]...)
					advanceTo(125)
					stopOld()
					advanceTo(150)
					assert.Zero(t, totals(nodes...))
					assert.Contains(t, j.logged(), fmt.Sprintf(`no record of earlier runs" job=report runs=%d `, c.unknown))
					stop()

					advanceTo(210)
					defer j.start(c.schedule, opt, nodes...)()
					advanceTo(215)
					require.Equal(t, c.want, j.planned())
					require.Equal(t, 1, strings.Count(j.logged(), "job's schedule has changed"))
				})
			})
		}
	}
}

// A job is moved from second 40 of each minute to second 20, in a deploy between the two.
func TestCronMakesUpARunThatIsMovedIntoThePast(t *testing.T) {
	atSecond := func(s time.Duration) election.Schedule {
		return scheduleFunc(func(t time.Time) time.Time { return eachMinute.Next(t.Add(-s * time.Second)).Add(s * time.Second) })
	}
	for name, c := range map[string]struct {
		opt   election.Option
		want  []int
		skips uint64
	}{
		"default":             {nil, []int{40, 80, 140}, 0},
		"AtLeastOnce":         {election.AtLeastOnce(), []int{40, 80, 140}, 0},
		"within the deadline": {election.StartingDeadline(15 * time.Second), []int{40, 80, 140}, 0},
		"after the deadline":  {election.StartingDeadline(5 * time.Second), []int{40, 140}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				stopOld := j.start(atSecond(40), nil, nodes[0])
				advanceTo(90)
				defer j.start(atSecond(20), c.opt, nodes[1:]...)()
				advanceTo(95)
				stopOld()
				advanceTo(170)
				require.Equal(t, c.want, j.planned())
				require.Equal(t, quorumlock.JobStats{Skips: c.skips}, totals(nodes...))
			})
		})
	}
}

func TestCronOutlastsANilPointerAsAnError(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = func(_ context.Context, a attempt) error {
			if a.number == 1 {
				return (*fs.PathError)(nil) // its methods panic
			}
			return nil
		}
		defer j.start(eachMinute, nil, nodes...)()
		advanceTo(130)
		require.Equal(t, []int{60, 120}, j.planned())
		require.Equal(t, quorumlock.JobStats{Failures: 1}, totals(nodes...))
		require.False(t, onlyJob(t, nodes[0]).Failed)
	})
}

func TestCronTakesOverFromClaimTime(t *testing.T) {
	for _, opt := range []election.Option{nil, election.AtLeastOnce()} {
		for startAt, want := range map[int][]int{20: nil, 70: {60}} {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				_, err := nodes[0].ClaimTime(t.Context(), "report", second(0))
				require.NoError(t, err)
				advanceTo(startAt)
				defer j.start(eachMinute, opt, nodes...)()
				advanceTo(startAt + 10)
				require.Equal(t, want, j.planned())
				require.Empty(t, j.logged())
			})
		}
	}
}

func TestCronDoesNotTrustABackup(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		stop := j.start(eachMinute, nil, nodes...)
		advanceTo(70)
		var backup bytes.Buffer
		err := nodes[0].Admin().Backup(t.Context(), &backup)
		require.NoError(t, err)
		advanceTo(125)
		stop()

		_, restored := simtest.OpenRestored(t, 1, backup.Bytes(), 1, simlog.Faults{})
		defer simtest.CloseAll(t, restored)
		defer j.start(eachMinute, nil, restored[1], restored[2])()
		advanceTo(170)
		require.True(t, onlyJob(t, restored[1]).Restored)
		advanceTo(190)
		require.Equal(t, []int{60, 120, 180}, j.planned())
		require.Equal(t, quorumlock.JobStats{Skips: 1}, totals(restored[1], restored[2]))
	})
}

func TestCronIsBlockedByAFutureClaimUntilForgetJob(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		n := nodes[0]
		defer j.start(eachMinute, nil, n)()
		advanceTo(70)
		for _, register := range []string{"report", "report#cron-succeeded"} { // as a process whose clock is ahead leaves them
			_, err := n.ClaimTick(t.Context(), register, second(3600).UnixMilli())
			require.NoError(t, err)
		}
		advanceTo(130)
		require.Contains(t, j.logged(), "one of the two clocks is wrong")
		require.Equal(t, second(120), n.Stats().Jobs["report"].Due)

		require.NoError(t, n.Admin().ForgetJob(t.Context(), "report"))
		require.ErrorIs(t, n.Admin().ForgetJob(t.Context(), "report"), quorumlock.ErrNotHeld)
		advanceTo(190)
		require.Equal(t, []int{60, 180}, j.planned())
		require.Equal(t, quorumlock.JobStats{Skips: 1}, totals(n))
	})
}

func TestCronAfterAFoundingWithoutSurvivors(t *testing.T) {
	for name, opt := range map[string]election.Option{"default": nil, "AtLeastOnce": election.AtLeastOnce()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				advanceTo(57)
				c, j := locktest.New(t, locktest.Config{Instances: 1, Seed: testenv.Seed(t)}), &cronJob{t: t}
				require.NoError(t, c.Crash(1))
				advanceTo(61)
				require.NoError(t, c.Restart(1))
				defer j.start(eachMinute, opt, c.Node(1))()
				advanceTo(85)
				if opt == nil {
					require.Empty(t, j.planned())
					require.Equal(t, second(60), c.Node(1).Stats().Jobs["report"].LastUnknown)
					require.NotContains(t, j.logged(), "WARN")
				} else {
					require.Equal(t, []int{60}, j.planned())
					require.Regexp(t, "WARN.*may already have happened", j.logged())
				}
				require.Zero(t, totals(c.Node(1)))
				jobs, err := c.Node(1).Jobs(t.Context(), "")
				require.NoError(t, err)
				require.False(t, slices.ContainsFunc(jobs, func(j quorumlock.JobInfo) bool { return j.Skipped }))
				require.Equal(t, second(120), c.Node(1).Stats().Jobs["report"].Due)
			})
		})
	}
}

func TestManyJobsAreIdleAndSpread(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, _ *cronJob, nodes []*quorumlock.Node) {
		jobs := testenv.Sized(t, 1000, 150)
		entriesUntil := func(s int) uint64 {
			before := nodes[0].Status().Groups[0].Applied
			advanceTo(s)
			return nodes[0].Status().Groups[0].Applied - before
		}
		ctx, cancel := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		var runs [3]atomic.Int64
		for i, n := range nodes {
			for job := range jobs {
				calls.Go(func() {
					assert.ErrorIs(t, election.Cron(ctx, n, fmt.Sprint("job/", job), election.Every(3*time.Minute), func(context.Context, time.Time, fencing.Token) error {
						runs[i].Add(1)
						return nil
					}), context.Canceled)
				})
			}
		}
		advanceTo(200)
		idle := entriesUntil(300)
		cancel()
		calls.Wait()
		advanceTo(310) // the processes release the locks that have published their schedules
		require.InDelta(t, entriesUntil(410), idle, float64(2*len(nodes)), "only the renewals of each process's session")
		require.EqualValues(t, jobs, runs[0].Load()+runs[1].Load()+runs[2].Load())
		for i := range runs {
			require.Greater(t, runs[i].Load(), int64(jobs/8))
		}
	})
}

func TestCronReturnsAfterTheLastRun(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, _ *cronJob, nodes []*quorumlock.Node) {
		var runs []time.Time
		once := scheduleFunc(func(t time.Time) (next time.Time) {
			if t.Before(second(30)) {
				return second(30)
			}
			return next
		})
		for _, n := range nodes {
			require.NoError(t, election.Cron(t.Context(), n, "report", once, func(_ context.Context, planned time.Time, _ fencing.Token) error {
				runs = append(runs, planned)
				return nil
			}))
		}
		require.Equal(t, []time.Time{second(30)}, runs)
	})
}

func TestCronWarnsOfOneNameForTwoJobs(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		defer j.start(eachMinute, nil, nodes[0], nodes[0])()
		advanceTo(70)
		require.Equal(t, []int{60}, j.planned())
		require.Contains(t, j.logged(), "already has a job of this name")
	})
}

func TestCronRejectsBadArguments(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, _ *cronJob, nodes []*quorumlock.Node) {
		ctx, n, job := simtest.Soon(t), nodes[0], func(context.Context, time.Time, fencing.Token) error { return nil }
		for want, err := range map[string]error{
			"node":        election.Cron(ctx, nil, "a", eachMinute, job),
			"schedule":    election.Cron(ctx, n, "a", nil, job),
			"fn":          election.Cron(ctx, n, "a", eachMinute, nil),
			"every 5ns":   election.Cron(ctx, n, "a", election.Every(5), job),
			"UTF-8":       election.Cron(ctx, n, "", eachMinute, job),
			"at most":     election.Cron(ctx, n, strings.Repeat("a", quorumlock.MaxNameLen), eachMinute, job),
			"replicated":  election.Cron(ctx, n, "fast/a", eachMinute, job),
			"not contain": election.Cron(ctx, n, "a#cron-failed", eachMinute, job),
			"Retry":       election.Cron(ctx, n, "a", eachMinute, job, election.Retry(time.Second)),
			"NoRetry":     election.Cron(ctx, n, "a", eachMinute, job, election.NoRetry()),
			"is for Cron": election.Run(ctx, n, "a", func(context.Context, *election.Term) error { return nil }, election.AtLeastOnce()),
		} {
			require.ErrorIs(t, err, quorumlock.ErrInvalid, want)
			require.ErrorContains(t, err, want)
		}
	})
}

// The sample in a registration does not show a time that is added 50 ms after another.
func TestAddedTimeFirstRunsInTheNextPeriod(t *testing.T) {
	twice := scheduleFunc(func(t time.Time) time.Time {
		const gap = 50 * time.Millisecond
		return slices.MinFunc([]time.Time{eachMinute.Next(t), eachMinute.Next(t.Add(-gap)).Add(gap)}, time.Time.Compare)
	})
	for _, opt := range []election.Option{nil, election.AtLeastOnce()} {
		withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
			stopOld := j.start(eachMinute, nil, nodes[0])
			advanceTo(80)
			defer j.start(twice, opt, nodes[1])()
			advanceTo(90)
			defer j.start(twice, opt, nodes[2])()
			advanceTo(100)
			stopOld()
			require.Equal(t, []int{60}, j.planned())
			require.Zero(t, totals(nodes...))
			advanceTo(125)
			require.Contains(t, j.planned(), 120)
			require.Equal(t, 1, strings.Count(j.logged(), "job's schedule has changed"))
		})
	}
}
