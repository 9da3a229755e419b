package gocronlock

import (
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/robfig/cron/v3"

	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

// detectZone returns a job option that stores the scheduler's time zone. gocron passes its options the time in that zone.
func detectZone[O ~func(*J, time.Time) error, J any](zone **time.Location) O {
	return func(_ *J, now time.Time) error {
		*zone = now.Location()
		return nil
	}
}

// dependsOnProcessZone reports whether a replica in another time zone could plan other times. zone is the scheduler's.
func dependsOnProcessZone(s gocron.JobSchedule, zone *time.Location, now time.Time) bool {
	switch s := s.(type) {
	case gocron.DailyJobSchedule, gocron.WeeklyJobSchedule, gocron.MonthlyJobSchedule:
		return once.DependsOnProcessZone(eachMidnight{}, zone, now)
	case gocron.CronJobSchedule:
		parser := cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)
		if schedule, err := parser.Parse(s.Crontab); err == nil {
			return once.DependsOnProcessZone(schedule, zone, now)
		}
		// The crontab is for a parser of the user's own.
		return !strings.Contains(s.Crontab, "TZ=") && once.DependsOnProcessZone(eachMidnight{}, zone, now)
	}
	return false
}

// eachMidnight stands in for a schedule that names a time of day, but that gocron does not let this package ask.
type eachMidnight struct{}

func (eachMidnight) Next(t time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day()+1, 0, 0, 0, 0, t.Location())
}
