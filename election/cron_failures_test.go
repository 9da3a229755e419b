package election_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestRetriesBackOffAfterRepeatedDeaths(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
		nodes, closeAll := clients(t, x, 5)
		defer closeAll()
		j.work = dies
		defer j.start(eachHour, election.AtLeastOnce(), nodes...)()
		advanceTo(50)
		require.Len(t, j.all(), 2, "one death may be a coincidence")
		require.Contains(t, j.logged(), "processes keep dying")
		advanceTo(310)
		require.Len(t, j.all(), 2)
		advanceTo(380)
		require.Len(t, j.all(), 3)

		require.NoError(t, x.Node(1).Admin().ForgetJob(t.Context(), "report"))
		advanceTo(441)
		require.Greater(t, len(j.all()), 3, "ForgetJob ends the delay")
	})
}

func TestDeathsCountUntilARunSucceeds(t *testing.T) {
	for goodRun, want := range map[int][]int{60: {0, 0, 60, 120, 120, 180}, -1: {0, 0, 60}} {
		withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
			nodes, closeAll := clients(t, x, 6)
			defer closeAll()
			j.work = func(ctx context.Context, a attempt) error {
				if a.planned == goodRun {
					return nil
				}
				return dies(ctx, a)
			}
			defer j.start(eachMinute, election.AtLeastOnce(), nodes...)()
			advanceTo(250)
			require.Equal(t, want, j.planned(), "the third death in a row delays new runs too")
		})
	}
}

func TestLongRunRestartsAtMostTwiceInARollingUpdate(t *testing.T) {
	for _, surge := range []bool{true, false} {
		withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
			nodes, closeAll := clients(t, x, 10)
			defer closeAll()
			j.work = takes(time.Hour)
			var stops []func()
			startNext := func() {
				stops = append(stops, j.start(eachHour, election.AtLeastOnce(), nodes[len(stops)]))
				simtest.Elapse(5 * time.Second)
			}
			for range 5 {
				startNext()
			}
			for _, stopOld := range stops[:5] {
				if !surge {
					stopOld()
				}
				startNext()
				stopOld()
			}
			simtest.Elapse(40 * time.Second)
			attempts := j.all()
			for _, stop := range stops {
				stop()
			}
			require.LessOrEqual(t, len(attempts), 3)
			require.GreaterOrEqual(t, slices.Index(nodes, attempts[len(attempts)-1].node), 5, "a new process has the run")
		})
	}
}

func TestOtherProcessesReportAnInterruptedRunUnlessItIsRetried(t *testing.T) {
	for _, opt := range []election.Option{nil, election.AtLeastOnce()} {
		withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
			j.work = takes(10 * time.Second)
			j.opts = []election.Option{election.Drain(0)}
			stop := j.start(eachMinute, opt, nodes[0])
			advanceTo(62)
			defer j.start(eachMinute, opt, nodes[1])()
			advanceTo(65)
			stop()
			advanceTo(135) // the next run has succeeded
			defer j.start(eachMinute, opt, nodes[2])()
			advanceTo(137)
			for _, n := range nodes[1:] {
				if opt == nil {
					require.WithinRange(t, statsOf(n).LastFailure, second(65), second(66))
				} else {
					require.Zero(t, statsOf(n).LastFailure)
				}
			}
		})
	}
}

func TestFailedLastRunStaysInTheStatsForAnHour(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, _ *cronJob, nodes []*quorumlock.Node) {
		once := scheduleFunc(func(t time.Time) (next time.Time) {
			if t.Before(second(30)) {
				return second(30)
			}
			return next
		})
		for _, n := range nodes {
			require.NoError(t, election.Cron(t.Context(), n, "report", once, func(context.Context, time.Time, fencing.Token) error { return errDown }))
			require.WithinRange(t, statsOf(n).LastFailure, second(30), second(32))
			require.Zero(t, statsOf(n).Due)
		}
		for id := range uint64(5) { // an idle cluster is expensive to simulate
			require.NoError(t, x.Node(id+1).Close())
		}
		advanceTo(3600)
		require.EqualValues(t, 1, statsOf(nodes[0]).Failures)
		advanceTo(3700)
		require.Empty(t, nodes[0].Stats().Jobs)
	})
}

// No process waits for Cron before it calls Shutdown. Two deaths would delay the third attempt by five minutes.
func TestShutdownDuringARunIsNoDeath(t *testing.T) {
	shutDown := func(ctx context.Context, n *quorumlock.Node) error { return n.Shutdown(ctx) }
	for name, stop := range map[string]func(context.Context, *quorumlock.Node) error{
		"Shutdown": shutDown,
		"with the signal's context": func(ctx context.Context, n *quorumlock.Node) error {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			return shutDown(ctx, n)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, replicas []*quorumlock.Node) {
				nodes, closeAll := clients(t, x, 3)
				defer closeAll()
				nodes = append(nodes, replicas[:2]...)
				j.work = func(ctx context.Context, a attempt) error {
					if a.number <= 4 {
						assert.NoError(t, stop(ctx, a.node))
					}
					return nil
				}
				defer j.start(eachHour, election.AtLeastOnce(), nodes...)()
				advanceTo(60)
				require.Equal(t, []int{0, 0, 0, 0, 0}, j.planned())
				require.NotZero(t, onlyJob(t, x.Node(5)).Tick)
				require.False(t, onlyJob(t, x.Node(5)).Failed)
				require.NotContains(t, j.logged(), "died")
			})
		})
	}
}

// Shutdown begins while the claim, the job's function or the outcome is in progress.
func TestShutdownAtAnyStepOfAnAttemptIsNoDeath(t *testing.T) {
	step := time.Duration(testenv.Sized(t, 4, 20)) * time.Millisecond
	for delay := time.Duration(0); delay < 200*time.Millisecond; delay += step {
		synctest.Test(t, func(t *testing.T) {
			c := locktest.New(t, locktest.Config{Replicas: 3, Seed: testenv.Seed(t)})
			c.Delay(5 * time.Millisecond)
			j := &cronJob{t: t, work: func(ctx context.Context, a attempt) error {
				_ = takes(20*time.Millisecond)(ctx, a)
				return errDown
			}}
			stop := j.start(eachHour, election.AtLeastOnce(), c.Node(1))
			time.Sleep(delay)
			require.NoError(t, c.Node(1).Shutdown(t.Context()))
			stop()
			defer j.start(eachHour, election.AtLeastOnce(), c.Node(2))()
			time.Sleep(2 * time.Second)
			require.NotContains(t, j.logged(), "died", "after %v", delay)
		})
	}
}

func TestShutdownBetweenDeathsDoesNotResetTheirCount(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
		nodes, closeAll := clients(t, x, 5)
		defer closeAll()
		j.work = func(ctx context.Context, a attempt) error {
			if a.number == 2 {
				return a.node.Shutdown(ctx)
			}
			return dies(ctx, a)
		}
		defer j.start(election.Every(5*time.Minute), election.AtLeastOnce(), nodes...)()
		advanceTo(290)
		require.Len(t, j.all(), 3)
		require.Contains(t, j.logged(), "run given up")
	})
}

func TestShutdownDuringARunNeedsNoQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		c := locktest.New(t, locktest.Config{Instances: 3, Seed: testenv.Seed(t), Options: func(o *quorumlock.Options) { o.SessionTTL = ttl }})
		j := &cronJob{t: t, work: takes(time.Hour)}
		defer j.start(eachHour, election.AtLeastOnce(), c.Node(1))()
		time.Sleep(time.Second)
		require.Len(t, j.all(), 1)
		c.Isolate(1)
		began := time.Now()
		require.NoError(t, c.Node(1).Shutdown(t.Context()))
		require.Less(t, time.Since(began), 2*ttl)
	})
}

// The process that finds a loss begins the next run, and then stops. No other process has run the job before that.
func TestLostRunOutlastsTheProcessThatFoundIt(t *testing.T) {
	type lastLoss func(quorumlock.JobStats) time.Time
	lastSkip := func(s quorumlock.JobStats) time.Time { return s.LastSkip }
	lastFailure := func(s quorumlock.JobStats) time.Time { return s.LastFailure }
	deadline := election.StartingDeadline(30 * time.Second)
	for name, c := range map[string]struct {
		opts       []election.Option
		fails      bool // the run of second 60
		resumesAt  int  // after an outage from second 70
		shown, not []lastLoss
	}{
		"skipped":                    {resumesAt: 190, shown: []lastLoss{lastSkip}},
		"skipped, with AtLeastOnce":  {opts: []election.Option{election.AtLeastOnce()}, resumesAt: 190, shown: []lastLoss{lastSkip}, not: []lastLoss{lastFailure}},
		"given up":                   {opts: []election.Option{election.AtLeastOnce()}, fails: true, resumesAt: 130, shown: []lastLoss{lastFailure}, not: []lastLoss{lastSkip}},
		"given up, and then skipped": {opts: []election.Option{election.AtLeastOnce()}, fails: true, resumesAt: 190, shown: []lastLoss{lastFailure, lastSkip}},
		"failed, and then too late":  {opts: []election.Option{deadline}, fails: true, resumesAt: 160, shown: []lastLoss{lastFailure, lastSkip}},
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				j.opts = c.opts
				j.work = func(ctx context.Context, a attempt) error {
					if a.planned == 60 && c.fails {
						return errDown
					}
					return takes(5*time.Second)(ctx, a)
				}
				stop := j.start(eachMinute, nil, nodes[0])
				advanceTo(70)
				stop()
				advanceTo(c.resumesAt)
				stop = j.start(eachMinute, nil, nodes[0])
				advanceTo(c.resumesAt + 2)
				stop()

				defer j.start(eachMinute, nil, nodes[1])()
				advanceTo(260) // a later run has succeeded
				defer j.start(eachMinute, nil, nodes[2])()
				advanceTo(262)
				for _, n := range nodes[1:] {
					require.Zero(t, statsOf(n).Skips, "a sum over the processes must count a skip once")
					for _, loss := range c.shown {
						require.WithinRange(t, loss(statsOf(n)), second(60), second(c.resumesAt+1))
					}
					for _, loss := range c.not {
						require.Zero(t, loss(statsOf(n)))
					}
				}
				require.NoError(t, nodes[0].Admin().ForgetJob(t.Context(), "report"))
				jobs, err := nodes[0].Jobs(t.Context(), "")
				require.NoError(t, err)
				require.Empty(t, jobs)
			})
		})
	}
}

func TestLongestNameNeedsNoOptionalMarks(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, _ *cronJob, nodes []*quorumlock.Node) {
		name := strings.Repeat("a", cron.MaxName)
		ctx, cancel := context.WithDeadline(t.Context(), second(200))
		defer cancel()
		var runs []time.Time
		err := election.Cron(ctx, nodes[0], name, eachMinute, func(_ context.Context, planned time.Time, _ fencing.Token) error {
			runs = append(runs, planned)
			time.Sleep(time.Until(second(190)))
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, []time.Time{second(60), second(180)}, runs)
	})
}
