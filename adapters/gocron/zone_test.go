package gocronlock

import (
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

// A customCron accepts any crontab.
type customCron struct{ eachMidnight }

func (customCron) IsValid(string, *time.Location, time.Time) error { return nil }

func TestScheduleMustNotDependOnTheZoneOfTheProcess(t *testing.T) {
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	atFour := gocron.NewAtTimes(gocron.NewAtTime(4, 0, 0))
	custom := []gocron.JobOption{gocron.WithCronImplementation(customCron{})}
	for name, c := range map[string]struct {
		definition gocron.JobDefinition
		options    []gocron.JobOption
		depends    bool
	}{
		"crontab":           {definition: gocron.CronJob("0 4 * * *", false), depends: true},
		"with seconds":      {definition: gocron.CronJob("0 0 4 * * *", true), depends: true},
		"daily":             {definition: gocron.DailyJob(1, atFour), depends: true},
		"weekly":            {definition: gocron.WeeklyJob(1, gocron.NewWeekdays(time.Monday), atFour), depends: true},
		"monthly":           {definition: gocron.MonthlyJob(1, gocron.NewDaysOfTheMonth(1), atFour), depends: true},
		"custom":            {definition: gocron.CronJob("nightly", false), options: custom, depends: true},
		"custom, with zone": {definition: gocron.CronJob("CRON_TZ=UTC nightly", false), options: custom},
		"with a zone":       {definition: gocron.CronJob("CRON_TZ=UTC 0 4 * * *", false)},
		"each minute":       {definition: gocron.CronJob("* * * * *", false)},
		"every":             {definition: gocron.CronJob("@every 24h", false)},
		"duration":          {definition: gocron.DurationJob(24 * time.Hour)},
		"on every replica":  {definition: gocron.DailyJob(1, atFour), options: []gocron.JobOption{gocron.WithDisabledDistributedJobLocker(true)}},
	} {
		add := func(offset int, options ...gocron.SchedulerOption) (err error) {
			time.Local = time.FixedZone("Local", offset)
			synctest.Test(t, func(t *testing.T) {
				s, openErr := newScheduler(register{}, Options{}, options...)
				require.NoError(t, openErr)
				defer func() { require.NoError(t, s.Shutdown()) }()
				_, err = s.NewJob(c.definition, gocron.NewTask(func() {}), append(c.options, gocron.WithName("job"))...)
				require.Equal(t, err == nil, len(s.Jobs()) == 1)
			})
			return err
		}
		if err := add(3600); c.depends {
			require.ErrorIs(t, err, ErrSchedule, name)
			require.ErrorContains(t, err, "WithLocation", name)
		} else {
			require.NoError(t, err, name)
		}
		require.NoError(t, add(0), name)
		require.NoError(t, add(3600, gocron.WithLocation(time.FixedZone("CET", 3600))), name)
	}
}
