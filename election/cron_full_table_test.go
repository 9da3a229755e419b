package election_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// The first attempt of the run at 120 fails.
func TestJobsOutlastAFullTable(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		opts   []election.Option
		fullAt int
		want   []int
	}{
		"default":              {fullAt: 70, want: []int{60, 120, 180}},
		"before the first run": {fullAt: 20},
		"AtLeastOnce":          {opts: []election.Option{election.AtLeastOnce()}, fullAt: 70, want: []int{0, 60, 120, 180}},
		"MaxAttempts":          {opts: []election.Option{election.AtLeastOnce(), election.MaxAttempts(2)}, fullAt: 70, want: []int{0, 60, 120, 180}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := locktest.New(t, locktest.Config{Replicas: 1, Seed: testenv.Seed(t)}).Node(1)
				var hasFailed atomic.Bool
				j := &cronJob{t: t, opts: c.opts, work: func(_ context.Context, a attempt) error {
					if a.planned == 120 && !hasFailed.Swap(true) {
						return errDown
					}
					return nil
				}}
				advanceTo(10)
				defer j.start(eachMinute, nil, n, n)()
				advanceTo(c.fullAt)
				simtest.FillJobTable(t, n)
				advanceTo(190)
				require.Equal(t, c.want, j.planned())
				require.Contains(t, j.logged(), "cannot record")
				require.NotZero(t, statsOf(n).LastFailure)
				require.Less(t, statsOf(n).Failures, uint64(20), "retries must back off")

				err := election.Cron(t.Context(), n, "new", eachMinute, func(context.Context, time.Time, fencing.Token) error { return nil })
				require.ErrorIs(t, err, quorumlock.ErrTooManyJobs)
			})
		})
	}
}

func TestUnstoredSuccessesAreNoDeaths(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		n := locktest.New(t, locktest.Config{Replicas: 1, Seed: testenv.Seed(t)}).Node(1)
		j := &cronJob{t: t, opts: []election.Option{election.MaxAttempts(1)}}
		j.work = func(_ context.Context, a attempt) error {
			if a.number == 1 {
				simtest.FillJobTable(t, n)
			}
			return nil
		}
		advanceTo(10)
		defer j.start(eachMinute, election.AtLeastOnce(), n, n, n, n, n)()
		advanceTo(310)
		require.Equal(t, []int{0, 60, 120, 180, 240, 300}, j.planned())
	})
}

// The table fills between the job's first failure and its first success. So the cluster can store attempts, and grants
// retries, but cannot store a success. From second 240 on, each attempt kills its process.
func TestDeathsCountWhileSuccessesCannotBeStored(t *testing.T) {
	testenv.SkipSlow(t)
	for name, makesRoom := range map[string]bool{"the table stays full": false, "an operator makes room": true} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
				nodes, closeAll := clients(t, x, 5)
				defer closeAll()
				var deaths atomic.Int32
				j.work = func(ctx context.Context, a attempt) error {
					switch {
					case a.number == 1:
						return errDown
					case a.number == 2:
						simtest.FillJobTable(t, x.Node(1))
					case a.planned >= 240:
						deaths.Add(1)
						return dies(ctx, a)
					}
					return nil
				}
				defer j.start(election.Every(2*time.Minute), election.AtLeastOnce(), nodes...)()
				advanceTo(230)
				require.Contains(t, j.planned(), 120)
				require.NotContains(t, j.logged(), "processes keep dying", "no process has died yet")
				if makesRoom {
					require.NoError(t, x.Node(1).Admin().ForgetJob(t.Context(), "tenant/0/0"))
				}
				advanceTo(350)
				require.EqualValues(t, 2, deaths.Load())
			})
		})
	}
}

// Each process counts its refused retries in memory. That count must not hide the death of a retry that was stored.
// Four processes survive the first attempt and take turns, so the table gets room at each of four turns.
func TestDeathsCountOnceTheTableHasRoom(t *testing.T) {
	testenv.SkipSlow(t)
	for turn := range 4 {
		withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
			nodes, closeAll := clients(t, x, 5)
			defer closeAll()
			j.work = func(ctx context.Context, a attempt) error {
				if a.number == 1 {
					simtest.FillJobTable(t, x.Node(1))
				}
				return dies(ctx, a)
			}
			defer j.start(eachHour, election.AtLeastOnce(), nodes...)()
			require.Eventually(t, func() bool { return strings.Count(j.logged(), "run failed") >= 6+turn }, 10*time.Minute, time.Second)
			synctest.Wait() // a retry at this same instant must not get room between its refusal and its outcome
			require.Len(t, j.all(), 1, "a retry waits until it can be stored")
			for i := range 3 {
				require.NoError(t, x.Node(1).Admin().ForgetJob(t.Context(), fmt.Sprint("tenant/", i, "/0")))
			}
			simtest.Elapse(200 * time.Second)
			require.Len(t, j.all(), 3, "turn %d: the first death was not stored, and two more start the backoff", turn)
		})
	}
}

func TestUnstoredSuccessResetsTheCountOfDeaths(t *testing.T) {
	testenv.SkipSlow(t)
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
		j.opts = []election.Option{election.MaxAttempts(1)}
		j.work = func(ctx context.Context, a attempt) error {
			switch a.number {
			case 1:
				return errDown
			case 2:
				simtest.FillJobTable(t, x.Node(1))
			case 3, 5, 7:
				return dies(ctx, a)
			}
			return nil
		}
		for run := range 8 { // each run has a new process, which has no success in memory
			client, _ := connect(t, dialer(x), 0)
			stop := j.start(eachMinute, election.AtLeastOnce(), client)
			advanceTo(60*run + 30)
			stop()
			_ = client.Close()
		}
		require.Len(t, j.all(), 8)
	})
}

// Other jobs take the room that ForgetJob has made.
func TestForgottenJobWaitsForRoom(t *testing.T) {
	testenv.SkipSlow(t)
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		defer j.start(eachMinute, nil, nodes...)()
		advanceTo(70)
		require.NoError(t, x.Node(1).Admin().ForgetJob(t.Context(), "report"))
		simtest.FillJobTable(t, x.Node(1))
		advanceTo(130)
		require.Contains(t, j.logged(), "until the table of jobs has room")
		for i := range 3 {
			require.NoError(t, x.Node(1).Admin().ForgetJob(t.Context(), fmt.Sprint("tenant/", i, "/0")))
		}
		advanceTo(190)
		require.Equal(t, []int{60, 180}, j.planned())
		require.NotZero(t, totals(nodes...).Skips)
	})
}

// Release afb84e41 has no optional marks, and every set of jobs that fits there must still fit.
func TestOptionalMarksMakeRoom(t *testing.T) {
	testenv.SkipSlow(t)
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		ctx, n := t.Context(), x.Node(1)
		isStored := func(name string) bool {
			won, err := n.ClaimTick(ctx, name, 1)
			return won && err == nil
		}
		const lent = 10
		simtest.FillJobTable(t, n)
		for i := range lent {
			require.NoError(t, n.Admin().ForgetJob(ctx, fmt.Sprint("tenant/", i, "/0")))
			require.True(t, isStored(fmt.Sprint("other/", i, cronmark.Loss)))
		}
		require.False(t, isStored("other"+cronmark.Upcoming), "one optional mark does not displace another")

		defer j.start(eachMinute, nil, nodes...)()
		advanceTo(190)
		require.Equal(t, []int{60, 120, 180}, j.planned())
		const usedByJob = 3
		for i := range lent - usedByJob - 1 {
			require.True(t, isStored(fmt.Sprint("new/", i)))
		}
		won, err := n.ClaimTime(ctx, "timed", time.Now())
		require.NoError(t, err)
		require.True(t, won)

		_, err = n.ClaimTick(ctx, "one too many", 1)
		require.ErrorIs(t, err, quorumlock.ErrTooManyJobs)
		advanceTo(250)
		require.Equal(t, []int{60, 120, 180, 240}, j.planned())
	})
}
