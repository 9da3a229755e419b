package cron

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/locktype"
)

// A table holds the registers of the job "a" in a cluster of fixed replicas.
type table struct {
	registers      map[string]locktype.JobInfo
	upcomingWrites int
}

func (c *table) raise(mark string, tick int64) {
	if c.registers == nil {
		c.registers = map[string]locktype.JobInfo{}
	}
	if old, exists := c.registers[mark]; !exists || tick > old.Tick {
		c.registers[mark] = locktype.JobInfo{Name: "a" + mark, Tick: tick}
	}
}

// work carries out a process's plans until it is idle, and returns its runs, which succeed.
func (c *table) work(t *testing.T, p *Planner, now int64) (runs []int64) {
	for range 5 {
		record := RecordOf("a", slices.Collect(maps.Values(c.registers)), now)
		plan, _ := p.Plan(&record, now, 0)
		if plan == (Plan{}) {
			return runs
		}
		p.Settle(max(plan.Unexpected.Unknown.Last, plan.Missed.Unknown.Last, plan.Missed.Last))
		if plan.Registration != (Registration{}) {
			c.raise(cronmark.Schedule, plan.Registration.Tick())
			p.Registered(plan.Registration, now)
		}
		if plan.Upcoming != (Registration{}) {
			c.raise(cronmark.Upcoming, plan.Upcoming.Tick())
			c.upcomingWrites++
		}
		if plan.Claim != 0 {
			c.raise("", plan.Claim)
			c.raise(cronmark.Succeeded, plan.Claim)
			runs = append(runs, plan.Claim)
		}
	}
	require.FailNow(t, "the process never becomes idle")
	return nil
}

// workUntil lets a process make all runs in (after, until].
func (c *table) workUntil(t *testing.T, p *Planner, after, until int64) {
	c.work(t, p, after)
	for next := p.Schedule.Next(after); next <= until; next = p.Schedule.Next(next) {
		require.Equal(t, []int64{next}, c.work(t, p, next))
	}
}

// every plans a run at an offset from the multiples of a period, both in minutes.
func every(period, offset float64) Source {
	return sourceFunc(func(t time.Time) time.Time {
		shift := time.Duration(offset * float64(time.Minute))
		return Every(period * float64(time.Minute)).Next(t.Add(-shift)).Add(shift)
	})
}

func both(a, b Source) Source {
	return sourceFunc(func(t time.Time) time.Time {
		return slices.MinFunc([]time.Time{a.Next(t), b.Next(t)}, time.Time.Compare)
	})
}

func TestAddedTimeIsNotMadeUp(t *testing.T) {
	const days, weeks = 24 * 60, 7 * 24 * 60 // midnight is one day into a week
	for name, c := range map[string]struct {
		old, added Source
		deploy     float64
	}{
		"after the first run":    {every(days, 240), every(days, 245), 720},
		"after two years":        {every(days, 240), every(days, 245), 730*days + 720},
		"after the second time":  {every(720, 240), every(days, 961), 3*days + 1000},
		"on one day of the week": {every(days, 240), every(weeks, 4*days+241), 17*days + 720},
		"to a frequent job":      {every(5, 0), every(weeks, 4*days+241), 3*days + 243},
		"to a yearly job":        {every(365*days, 240), every(365*days, 241), 3 * 365 * days},
	} {
		for _, atLeastOnce := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				var cluster table
				process := func(source Source, start int64) *Planner {
					return &Planner{Schedule: mustSchedule(t, source), AtLeastOnce: atLeastOnce, Start: start}
				}
				old, deploy := process(c.old, at(1)), at(c.deploy)
				cluster.workUntil(t, old, at(1), deploy)

				changed := both(c.old, c.added)
				first := process(changed, deploy)
				require.NotZero(t, first.Schedule.latest(cluster.registers[""].Tick, deploy), "the added time must have passed")
				require.Empty(t, cluster.work(t, first, deploy))
				require.Empty(t, cluster.work(t, old, deploy+1000))
				require.Empty(t, cluster.work(t, process(changed, deploy+2000), deploy+2000), "the second new process")
				require.Empty(t, cluster.work(t, process(c.old, deploy+3000), deploy+3000), "an old process restarts")
				require.Empty(t, cluster.work(t, process(changed, deploy+4000), deploy+4000), "the third new process")
				require.Empty(t, cluster.work(t, first, deploy+5000))

				missed := first.Schedule.Next(deploy)
				require.Equal(t, []int64{missed}, cluster.work(t, process(changed, missed+10_000), missed+10_000), "after an outage")
			})
		}
	}
}

// Release afb84e41 does not know the mark, and so leaves one that is missing, too old, or of another schedule.
func TestMissedRunIsMadeUpAfterAnEarlierRelease(t *testing.T) {
	s := mustSchedule(t, Every(time.Hour))
	for name, mark := range map[string]Registration{
		"an upgrade":              {},
		"a long rollback":         s.upcomingAfter(at(-50_000)).Registration,
		"a change after rollback": mustSchedule(t, Every(time.Minute)).upcomingAfter(at(-70_000)).Registration,
		"a clock that was ahead":  {Since: at(70_000)},
	} {
		var cluster table
		cluster.raise(cronmark.Schedule, Registration{at(-60_000), s.fingerprint(at(-60_000))}.Tick())
		cluster.raise("", at(0))
		cluster.raise(cronmark.Succeeded, at(0))
		if mark != (Registration{}) {
			cluster.raise(cronmark.Upcoming, mark.Tick())
		}
		require.Equal(t, []int64{at(60)}, cluster.work(t, &Planner{Schedule: s, Start: at(70)}, at(70)), name)
	}
}

func TestUpcomingMarkIsWrittenOnceInAHundredRuns(t *testing.T) {
	var cluster table
	cluster.workUntil(t, &Planner{Schedule: mustSchedule(t, Every(time.Minute)), Start: at(0)}, at(0), at(1000))
	require.Equal(t, 10, cluster.upcomingWrites)
}

// Clusters store the tick.
func TestUpcomingFormat(t *testing.T) {
	require.EqualValues(t, -7411432708854687243, mustSchedule(t, Every(time.Hour)).upcomingAfter(midnight).Tick())
}
