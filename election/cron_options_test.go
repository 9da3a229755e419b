package election_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

var (
	eachHour = election.Every(time.Hour)
	errDown  = errors.New("the database is down")
)

// takes is work that heeds its context.
func takes(d time.Duration) func(context.Context, attempt) error {
	return func(ctx context.Context, _ attempt) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func fails(context.Context, attempt) error { return errDown }

func dies(_ context.Context, a attempt) error { return a.node.Close() }

func statsOf(n *quorumlock.Node) quorumlock.JobStats { return n.Stats().Jobs["report"] }

// clients returns processes whose deaths leave the quorum intact.
func clients(t *testing.T, x *simtest.Sim, count int) (nodes []*quorumlock.Node, closeAll func()) {
	for range count {
		n, _ := connect(t, dialer(x), 0)
		nodes = append(nodes, n)
	}
	return nodes, func() {
		for _, n := range nodes {
			_ = n.Close()
		}
	}
}

// The run begins between the seconds 60 and 61, and its process is told to stop at 62.
func TestDrain(t *testing.T) {
	for name, c := range map[string]struct {
		work             time.Duration
		drain            election.Option
		losesLock, fails bool
		returnsAt        int
	}{
		"the run finishes":   {work: 5 * time.Second, returnsAt: 65},
		"the time is up":     {work: time.Hour, fails: true, returnsAt: 70},
		"the lock is lost":   {work: time.Hour, losesLock: true, fails: true, returnsAt: 63},
		"another run is due": {work: 70 * time.Second, drain: election.Drain(time.Hour), returnsAt: 130},
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				j.work = takes(c.work)
				stop := j.start(eachMinute, c.drain, nodes[0])
				advanceTo(62)
				var stopping sync.WaitGroup
				stopping.Go(stop)
				advanceTo(63)
				_, err := nodes[1].TryAcquire(t.Context(), "report#singleton")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
				if c.losesLock {
					require.NoError(t, nodes[1].Admin().ForceRelease(t.Context(), "report#singleton", j.all()[0].token, quorumlock.Audit{By: "test", Reason: "test"}))
				}
				stopping.Wait()
				require.WithinRange(t, time.Now(), second(c.returnsAt), second(c.returnsAt+2))
				require.Equal(t, []int{60}, j.planned())
				require.Equal(t, c.fails, onlyJob(t, nodes[1]).Failed)
				require.False(t, onlyJob(t, nodes[1]).Running)
			})
		})
	}
}

// On SIGTERM, main calls Shutdown without waiting for Cron.
func TestShutdownLetsARunDrain(t *testing.T) {
	for name, c := range map[string]struct {
		work, deadline time.Duration
		fails          bool
		returnsAt      int
	}{
		"the run finishes":        {work: 5 * time.Second, deadline: time.Minute, returnsAt: 65},
		"the drain is over":       {work: time.Hour, deadline: time.Minute, fails: true, returnsAt: 70},
		"Shutdown is out of time": {work: time.Hour, deadline: 4 * time.Second, fails: true, returnsAt: 64},
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
				j.work = takes(c.work)
				stop := j.start(eachMinute, nil, nodes[0])
				advanceTo(62)
				var stopping sync.WaitGroup
				defer stopping.Wait()
				stopping.Go(stop)
				synctest.Wait()

				ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
				defer cancel()
				require.NoError(t, nodes[0].Shutdown(ctx))
				require.WithinRange(t, time.Now(), second(c.returnsAt), second(c.returnsAt+1))
				require.Equal(t, c.fails, !onlyJob(t, nodes[1]).LastSuccess.After(second(60)))
			})
		})
	}
}

func TestDrainLeavesOtherWorkItsTime(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = takes(time.Hour)
		stop := j.start(eachMinute, nil, nodes[0])
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() {
			_ = nodes[0].Do(t.Context(), "other", func(ctx context.Context, _ fencing.Token) error {
				<-ctx.Done()
				simtest.Elapse(2 * time.Second)
				return nil
			})
		})
		advanceTo(62)
		running.Go(stop)
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, nodes[0].Shutdown(ctx))
		_, err := nodes[1].TryAcquire(t.Context(), "other")
		require.NoError(t, err)
	})
}

func TestDrainOfZeroCancelsARunAtOnce(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = takes(5 * time.Second)
		stop := j.start(eachMinute, election.Drain(0), nodes[0])
		advanceTo(62)
		stop()
		require.WithinRange(t, time.Now(), second(62), second(63))
		require.True(t, onlyJob(t, nodes[1]).Failed)
	})
}

func TestStartingDeadlineSkipsALateRunOnce(t *testing.T) {
	for _, opt := range []election.Option{nil, election.AtLeastOnce()} {
		withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
			j.opts = []election.Option{election.StartingDeadline(5 * time.Second)}
			skipsBetween := func(from, to int) uint64 {
				advanceTo(from)
				defer j.start(eachMinute, opt, nodes...)()
				advanceTo(to)
				require.Zero(t, statsOf(nodes[0]).LastFailure)
				return totals(nodes...).Skips
			}
			require.Zero(t, skipsBetween(10, 20), "the job is new")
			require.Zero(t, skipsBetween(63, 70), "the run is late, but within the deadline")
			require.EqualValues(t, 1, skipsBetween(126, 130))
			require.True(t, onlyJob(t, nodes[0]).Skipped)
			require.Contains(t, j.logged(), "StartingDeadline has passed")
			require.Zero(t, skipsBetween(140, 190), "new processes must not report the skip again")
			require.Equal(t, []int{60, 180}, j.planned())
		})
	}
}

func TestStartingDeadlineEndsTheRetries(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = fails
		j.opts = []election.Option{election.StartingDeadline(20 * time.Second)}
		defer j.start(eachHour, election.AtLeastOnce(), nodes...)()
		advanceTo(17)
		require.Zero(t, statsOf(nodes[0]).LastFailure, "a retry is left")
		advanceTo(60)
		require.Len(t, j.all(), 5, "at the seconds 10, 11, 12, 14 and 18")
		require.WithinRange(t, statsOf(nodes[0]).LastFailure, second(18), second(19))
		require.Regexp(t, "run given up.*StartingDeadline", j.logged())
	})
}

func TestMaxAttemptsCountsErrorsAndDeaths(t *testing.T) {
	for deadly := 1; deadly <= 3; deadly++ {
		withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
			j.work = func(ctx context.Context, a attempt) error {
				if a.number == deadly {
					return dies(ctx, a)
				}
				return errDown
			}
			j.opts = []election.Option{election.MaxAttempts(3)}
			stop := j.start(eachMinute, election.AtLeastOnce(), nodes...)
			advanceTo(45)
			stop()

			nodes = slices.DeleteFunc(nodes, func(n *quorumlock.Node) bool { return n == j.all()[deadly-1].node })
			defer j.start(eachMinute, election.AtLeastOnce(), nodes...)()
			advanceTo(59)
			require.NotZero(t, statsOf(nodes[0]).LastFailure)
			advanceTo(100)
			require.Equal(t, []int{0, 0, 0, 60, 60, 60}, j.planned())
		})
	}
}

func TestAnotherProcessLogsThatAnInterruptedRunIsGivenUp(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		j.work = takes(time.Hour)
		j.opts = []election.Option{election.MaxAttempts(1)}
		stop := j.start(eachHour, election.AtLeastOnce(), nodes[0])
		advanceTo(12)
		defer j.start(eachHour, election.AtLeastOnce(), nodes[1])()
		advanceTo(14)
		stop()
		advanceTo(28)
		require.Len(t, j.all(), 1)
		require.Equal(t, 1, strings.Count(j.logged(), "it has reached MaxAttempts"))
	})
}

func TestInvalidCronOptions(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, _ *cronJob, nodes []*quorumlock.Node) {
		for want, opt := range map[string]election.Option{
			"Drain(8ns)":              election.Drain(8),
			"Drain(-1s)":              election.Drain(-time.Second),
			"StartingDeadline(0s)":    election.StartingDeadline(0),
			"StartingDeadline(300ns)": election.StartingDeadline(300),
			"from 1 to 32767":         election.MaxAttempts(0),
			"needs AtLeastOnce":       election.MaxAttempts(3),
		} {
			err := election.Cron(simtest.Soon(t), nodes[0], "a", eachMinute, func(context.Context, time.Time, fencing.Token) error { return nil }, opt)
			require.ErrorIs(t, err, quorumlock.ErrInvalid)
			require.ErrorContains(t, err, want)
			err = election.Run(simtest.Soon(t), nodes[0], "a", func(context.Context, *election.Term) error { return nil }, opt)
			require.ErrorContains(t, err, "is for Cron")
		}
	})
}
