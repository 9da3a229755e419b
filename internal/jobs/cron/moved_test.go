package cron

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/cronmark"
)

// daily answers in its zone.
func daily(zone *time.Location, hour int) Source {
	return sourceFunc(func(t time.Time) time.Time {
		t = t.In(zone)
		if today := time.Date(t.Year(), t.Month(), t.Day(), hour, 0, 0, 0, zone); today.After(t) {
			return today
		}
		return time.Date(t.Year(), t.Month(), t.Day()+1, hour, 0, 0, 0, zone)
	})
}

// onDays keeps the times of a source whose day has one of the given texts in a layout of time.Format.
func onDays(source Source, layout string, days ...string) Source {
	return sourceFunc(func(t time.Time) time.Time {
		for t = source.Next(t); !slices.Contains(days, t.Format(layout)); {
			t = source.Next(t)
		}
		return t
	})
}

// wrapped hides the zone of a source.
func wrapped(source Source) Source {
	return sourceFunc(func(t time.Time) time.Time { return source.Next(t).In(t.Location()) })
}

// withLocation reveals the zone of a source as robfig does.
type withLocation struct {
	Source
	Location *time.Location
}

func TestMovedRun(t *testing.T) {
	utc, tokyo, newYork := time.UTC, mustZone(t, "Asia/Tokyo"), mustZone(t, "America/New_York")
	weekly := func(hour int, days ...string) Source { return onDays(daily(utc, hour), "Mon", days...) }
	monthly := func(day string) Source { return onDays(daily(newYork, 22), "2", day) }
	robfig := func(zone *time.Location, hour int) Source { return &withLocation{wrapped(daily(zone, hour)), zone} }
	zoneless := func(hour int) Source {
		return sourceFunc(func(t time.Time) time.Time { return daily(t.Location(), hour).Next(t) })
	}
	for name, c := range map[string]struct {
		old, changed Source
		zone         *time.Location
		deploy, run  string // March 15 is a Monday, and New York's clocks change on the day before
	}{
		"earlier":                      {daily(utc, 6), daily(utc, 4), utc, "15 05:00", "15 04:00"},
		"earlier, before both":         {daily(utc, 6), daily(utc, 4), utc, "15 03:00", ""},
		"earlier, after both":          {daily(utc, 6), daily(utc, 4), utc, "15 07:00", ""},
		"later, after both":            {daily(utc, 4), daily(utc, 6), utc, "15 12:00", ""},
		"much earlier":                 {daily(utc, 20), daily(utc, 4), utc, "15 12:00", "15 04:00"},
		"much later, after both":       {daily(utc, 4), daily(utc, 20), utc, "15 22:00", ""},
		"much later, before both":      {daily(utc, 4), daily(utc, 20), utc, "15 02:00", ""},
		"later, across midnight":       {daily(utc, 23), daily(utc, 1), utc, "15 12:00", ""},
		"from Sunday to Monday":        {weekly(4, "Sun"), weekly(4, "Mon"), utc, "17 12:00", ""},
		"to an interval":               {daily(utc, 16), Every(24 * time.Hour), utc, "15 12:00", "15 00:00"},
		"without a zone":               {zoneless(20), zoneless(4), utc, "15 12:00", "15 04:00"},
		"earlier, across UTC midnight": {robfig(tokyo, 10), robfig(tokyo, 8), tokyo, "15 09:00", "15 08:00"},
		"later, across UTC midnight":   {robfig(newYork, 18), robfig(newYork, 21), newYork, "16 22:00", ""},
		"much later, in a zone":        {robfig(newYork, 4), robfig(newYork, 21), newYork, "16 22:00", ""},
		"on a short day":               {robfig(newYork, 20), robfig(newYork, 4), newYork, "14 12:00", "14 04:00"},
		"earlier, in a hidden zone":    {daily(tokyo, 10), wrapped(daily(tokyo, 8)), tokyo, "15 09:00", "15 08:00"},
		"later, in a hidden zone":      {daily(newYork, 18), wrapped(daily(newYork, 21)), newYork, "16 22:00", ""},
		"hourly, earlier":              {every(60, 50), &withLocation{every(60, 10), utc}, utc, "15 05:20", "15 05:10"},
		"hourly, later":                {every(60, 10), &withLocation{every(60, 50), utc}, utc, "15 05:55", ""},
		"twice a day":                  {both(daily(utc, 6), daily(utc, 18)), both(daily(utc, 4), daily(utc, 16)), utc, "15 17:00", "15 16:00"},
		"after a weekend":              {weekly(6, "Mon", "Thu", "Fri"), weekly(4, "Mon", "Thu", "Fri"), utc, "15 05:00", "15 04:00"},
		"twice a week, later":          {weekly(4, "Mon", "Thu"), weekly(4, "Tue", "Fri"), utc, "17 12:00", ""},
		"weekly, earlier":              {weekly(4, "Fri"), weekly(4, "Mon"), utc, "17 12:00", "15 04:00"},
		"weekly, later":                {weekly(4, "Mon"), weekly(4, "Fri"), utc, "20 12:00", ""},
		"monthly, earlier":             {monthly("25"), monthly("5"), newYork, "10 12:00", "05 22:00"},
		"monthly, later":               {monthly("1"), monthly("20"), newYork, "25 12:00", ""},
		"more often":                   {monthly("1"), daily(newYork, 4), newYork, "15 12:00", ""},
		"a time is added":              {daily(utc, 4), both(daily(utc, 4), daily(utc, 22)), utc, "15 23:00", ""},
	} {
		inMarch := func(text string) int64 {
			parsed, err := time.ParseInLocation("2006-01-02 15:04", "2027-03-"+text, c.zone)
			require.NoError(t, err)
			return parsed.UnixMilli()
		}
		for _, atLeastOnce := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				var cluster table
				process := func(source Source, start int64) *Planner {
					return &Planner{Schedule: &Schedule{source: source}, AtLeastOnce: atLeastOnce, Start: start}
				}
				deploy := inMarch(c.deploy)
				old := process(c.old, 0)
				old.Start = old.Schedule.latest(deploy-lookback, deploy) - 1
				cluster.workUntil(t, old, old.Start, deploy)

				var want []int64
				if c.run != "" {
					want = append(want, inMarch(c.run))
				}
				first := process(c.changed, deploy)
				require.Equal(t, want, cluster.work(t, first, deploy))
				require.Empty(t, cluster.work(t, old, deploy+1000))
				require.Empty(t, cluster.work(t, process(c.changed, deploy+2000), deploy+2000), "the second new process")
				require.Empty(t, cluster.work(t, process(c.old, deploy+3000), deploy+3000), "an old process restarts")
				require.Empty(t, cluster.work(t, process(c.changed, deploy+4000), deploy+4000), "the third new process")
				next := first.Schedule.Next(deploy)
				require.Equal(t, []int64{next}, cluster.work(t, first, next))
			})
		}
	}
}

// A job is moved from 06:00 to 04:00, and a new process starts at 05:00.
func TestMovedRunThatCannotStartAtOnce(t *testing.T) {
	const fourOClock, fiveOClock = 28 * 60, 29 * 60
	begin := func() (*table, *Planner) {
		cluster := new(table)
		cluster.workUntil(t, &Planner{Schedule: mustSchedule(t, daily(time.UTC, 6)), Start: at(0)}, at(0), at(fiveOClock))
		return cluster, &Planner{Schedule: mustSchedule(t, daily(time.UTC, 4)), Start: at(fiveOClock)}
	}
	plan := func(cluster *table, p *Planner, claimsFrom int64) Plan {
		record := RecordOf("a", slices.Collect(maps.Values(cluster.registers)), p.Start)
		plan, _ := p.Plan(&record, p.Start, claimsFrom)
		return plan
	}
	requireSkipped := func(t *testing.T, plan Plan, cause error) {
		require.Zero(t, plan.Attempt)
		require.Equal(t, Miss{Runs: Runs{at(fourOClock), at(fourOClock), 1}, Cause: cause, IsCertain: errors.Is(cause, ErrTooLate)}, plan.Missed)
	}
	restore := func(cluster *table) {
		for mark, register := range cluster.registers {
			register.Restored = true
			cluster.registers[mark] = register
		}
	}

	t.Run("the process dies after the registration", func(t *testing.T) {
		cluster, p := begin()
		cluster.raise(cronmark.Schedule, plan(cluster, p, 0).Registration.Tick())
		later := at(fiveOClock + 1)
		require.Equal(t, []int64{at(fourOClock)}, cluster.work(t, &Planner{Schedule: p.Schedule, Start: later}, later))
	})
	t.Run("the deadline has passed", func(t *testing.T) {
		cluster, p := begin()
		p.Deadline = 59 * time.Minute
		requireSkipped(t, plan(cluster, p, 0), ErrTooLate)
	})
	t.Run("a backup may lack the run", func(t *testing.T) {
		cluster, p := begin()
		restore(cluster)
		requireSkipped(t, plan(cluster, p, 0), errUncertain)
	})
	t.Run("an earlier cluster of instances may have made the run", func(t *testing.T) {
		cluster, p := begin()
		restore(cluster)
		requireSkipped(t, plan(cluster, p, at(fourOClock+30)), errUncertain)
	})
	t.Run("the old schedule was registered again after a restore", func(t *testing.T) {
		cluster, p := begin()
		restore(cluster)
		restart := at(fourOClock + 30)
		require.Empty(t, cluster.work(t, &Planner{Schedule: mustSchedule(t, daily(time.UTC, 6)), Start: restart}, restart))
		require.Empty(t, cluster.work(t, p, p.Start))
	})
}
