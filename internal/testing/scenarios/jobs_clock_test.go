package scenarios

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const year = 365 * 24 * time.Hour

// An ahead clock shows a time that has not come yet.
type aheadClock struct {
	clock.Clock
	by time.Duration
}

func (c aheadClock) Now() time.Time { return c.Clock.Now().Add(c.by) }

func (c aheadClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// present is the time of the others' clocks: it has ten digits, as that of a bubble has not.
func present() time.Time { return time.Now().Add(2 * year) }

// inClocks runs five nodes of which the third has a clock that is a year ahead, and returns what
// each has logged.
func inClocks(t *testing.T, test func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, logs map[uint64]*strings.Builder)) {
	synctest.Test(t, func(t *testing.T) {
		s, nodes, logs := simtest.NewLog(1, 5), make(map[uint64]*quorumlock.Node), make(map[uint64]*strings.Builder)
		for _, id := range s.IDs() {
			o := s.Options(id)
			logs[id] = new(strings.Builder)
			o.Logger = slog.New(slog.NewTextHandler(logs[id], &slog.HandlerOptions{Level: slog.LevelWarn}))
			ahead := 2 * year
			if id == 3 {
				ahead += year
			}
			probe.InstallClock(&o, aheadClock{clock.New(), ahead}, probe.LeaseClock(o))
			nodes[id] = s.Open(t, o)
		}
		defer simtest.CloseAll(t, nodes)
		for _, n := range nodes {
			require.NoError(t, n.Ready(simtest.Soon(t)))
		}
		test(t, s, nodes, logs)
	})
}

// A claim by a clock that is a year ahead keeps a job from running for a year. Everybody who asks
// for a run is told so, whose claim it was, and what to do; and once that is done it runs again.
func TestAClockThatWasAheadIsTold(t *testing.T) {
	inClocks(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, logs map[uint64]*strings.Builder) {
		won, err := nodes[3].ClaimTime(simtest.Soon(t), "nightly", present().Add(year))
		require.NoError(t, err, "its own clock cannot tell")
		require.True(t, won)
		for round := range 3 {
			for _, id := range []uint64{1, 2, 4, 5} {
				simtest.Elapse(time.Duration(round) * time.Minute)
				won, err := nodes[id].ClaimTime(simtest.Soon(t), "nightly", present())
				require.False(t, won)
				require.ErrorIs(t, err, quorumlock.ErrTickAhead)
				var tick *quorumlock.TickError
				require.ErrorAs(t, err, &tick)
				require.EqualValues(t, 3, tick.Last.Replica)
				require.InDelta(t, year, tick.Last.Ahead(present()), float64(time.Hour))
				for _, says := range []string{`"nightly"`, "replica 3 has already claimed the run planned for 2002-12-31T", "clocks is wrong", "ForgetJob"} {
					require.ErrorContains(t, err, says)
				}
				require.Contains(t, strings.Join(nodes[id].Status().Warnings, "\n"), `job "nightly"`)
				synctest.Wait() // until what was logged is written
				require.Equal(t, 1, strings.Count(logs[id].String(), "no run of this job can be claimed"), "once: %s", logs[id])
			}
		}
		jobs, err := nodes[5].Jobs(simtest.Soon(t), "")
		require.NoError(t, err)
		require.Greater(t, jobs[0].Ahead(present()), 300*24*time.Hour)

		require.NoError(t, nodes[1].Close())
		o := s.Options(1)
		probe.InstallClock(&o, aheadClock{clock.New(), 2 * year}, probe.LeaseClock(o))
		nodes[1] = s.Open(t, o)
		require.NoError(t, nodes[1].Ready(simtest.Soon(t)))
		require.NotEmpty(t, nodes[1].Status().Warnings, "after a restart too")

		require.NoError(t, nodes[2].Admin().ForgetJob(simtest.Soon(t), "nightly"))
		for i := range 5 {
			planned := present()
			winners := 0
			for _, id := range []uint64{1, 2, 4, 5} {
				won, err := nodes[id].ClaimTime(simtest.Soon(t), "nightly", planned)
				require.NoError(t, err, "run %d", i)
				if won {
					winners++
				}
			}
			require.Equal(t, 1, winners)
			simtest.Elapse(time.Minute)
		}
		synctest.Wait()
		require.Empty(t, nodes[4].Status().Warnings)
	})
}

// A planned time far ahead of the process's own clock is refused there, and nothing is claimed.
func TestATickFarAheadIsNotClaimed(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for _, by := range []time.Duration{year, quorumlock.MaxTickAhead + time.Millisecond} {
			won, err := nodes[1].ClaimTime(simtest.Soon(t), "job", time.Now().Add(by))
			require.False(t, won)
			require.ErrorIs(t, err, quorumlock.ErrTickAhead)
			require.ErrorContains(t, err, "nothing was claimed")
		}
		jobs, err := nodes[2].Jobs(simtest.Soon(t), "")
		require.NoError(t, err)
		require.Empty(t, jobs)
		won, err := nodes[1].ClaimTime(simtest.Soon(t), "job", time.Now().Add(quorumlock.MaxTickAhead))
		require.NoError(t, err)
		require.True(t, won)
		won, err = nodes[2].ClaimTime(simtest.Soon(t), "job", time.Now())
		require.NoError(t, err, "clocks may differ by so much")
		require.False(t, won)
	})
}

// ClaimTick takes any number, so it says no. That the number reads as a time far ahead is told by
// the log, Status and Jobs, whichever unit it is in.
func TestANumberThatReadsAsAFutureTimeIsTold(t *testing.T) {
	inClocks(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, logs map[uint64]*strings.Builder) {
		future := present().Add(year)
		for job, tick := range map[string]int64{"s": future.Unix(), "ms": future.UnixMilli(), "us": future.UnixMicro(), "ns": future.UnixNano()} {
			won, err := nodes[1].ClaimTick(simtest.Soon(t), job, tick)
			require.NoError(t, err)
			require.True(t, won)
			won, err = nodes[2].ClaimTick(simtest.Soon(t), job, tick-1)
			require.NoError(t, err)
			require.False(t, won)
			synctest.Wait() // until what was logged is written
			require.Contains(t, logs[2].String(), "job="+job)
		}
		warnings := strings.Join(nodes[5].Status().Warnings, "\n")
		require.Contains(t, warnings, "ahead of the clock")
		require.Contains(t, warnings, "reads as "+time.Unix(future.Unix(), 0).UTC().Format(time.RFC3339), "a date, not hours by the thousand")
		require.Contains(t, warnings, "quorumlock jobs forget")
		require.Contains(t, warnings, "1 more jobs", "it does not grow with them: %s", warnings)
		jobs, err := nodes[4].Jobs(simtest.Soon(t), "")
		require.NoError(t, err)
		for _, j := range jobs {
			require.InDelta(t, year, j.Ahead(present()), float64(time.Minute), j.Name)
		}
		logs[2].Reset()
		for job, tick := range map[string]int64{"counter": 7, "none": 999_999_999, "past": 1_000_000_001, "between": 5e10} {
			_, err := nodes[1].ClaimTick(simtest.Soon(t), job, tick)
			require.NoError(t, err)
			won, err := nodes[2].ClaimTick(simtest.Soon(t), job, tick)
			require.NoError(t, err)
			require.False(t, won)
		}
		synctest.Wait() // until what was logged is written
		require.Empty(t, logs[2].String())
	})
}
