package election_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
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
