package gocronlock

import (
	"reflect"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/robfig/cron/v3"

	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

// startAtMultiple returns a job option that starts an interval job at a multiple of its interval since 1970. gocron
// counts later runs from there, also after StopJobs. It must follow the user's options.
func startAtMultiple(d gocron.JobDefinition) gocron.JobOption {
	startAt := func(t time.Time) gocron.JobOption { return gocron.WithStartAt(gocron.WithStartDateTimePast(t)) }
	ownStart := startAt(time.Unix(1, 0)) // the user has chosen the times
	return startOption(definedInterval(d), startAt, gocron.WithLimitedRuns(1), append(withoutClaims(), ownStart)...)
}

// withoutClaims returns the job options with which gocron does not ask this package's locker.
func withoutClaims() []gocron.JobOption {
	return []gocron.JobOption{gocron.WithDisabledDistributedJobLocker(true), gocron.WithDistributedJobLocker(new(locker))}
}

// detectOwnStart returns a job option that stores in found whether the user has chosen the start. It must precede startAtMultiple.
func detectOwnStart(found *bool) gocron.JobOption {
	return detectOptionsLike(found, gocron.WithStartAt(gocron.WithStartImmediately()), gocron.WithStartAt(gocron.WithStartDateTimePast(time.Unix(1, 0))))
}

// startOption implements startAtMultiple for the jobs that have neither singleRun nor any of the exceptions.
func startOption[J any, O ~func(*J, time.Time) error](interval time.Duration, startAt func(time.Time) O, singleRun O, exceptions ...O) O {
	return func(j *J, now time.Time) error {
		if interval < time.Millisecond { // not an interval job, or one that NewJob refuses
			return nil
		}
		if hasOption(j, singleRun) { // a timer, which the next multiple would fire early
			return nil
		}
		for _, option := range exceptions {
			if hasOptionLike(j, option) {
				return nil
			}
		}
		if startAt(once.Every(interval).Next(now))(j, now) == nil {
			return nil
		}
		// gocron refuses a start after the job's stop time, but accepts a job that has no run left.
		return startAt(once.Floor(now, interval))(j, now)
	}
}

// definedInterval returns the interval of a DurationJob or an "@every" crontab, and 0 for other definitions.
// Job.Schedule tells it only when gocron has already set the timer.
func definedInterval(d gocron.JobDefinition) time.Duration {
	switch reflect.TypeOf(d) {
	case reflect.TypeOf(gocron.DurationJob(0)), reflect.TypeOf(gocron.CronJob("", false)):
		for field, value := range reflect.Indirect(reflect.ValueOf(d)).Fields() {
			switch field.Type {
			case reflect.TypeFor[time.Duration]():
				return time.Duration(value.Int())
			case reflect.TypeFor[string]():
				return intervalOf(value.String())
			}
		}
	}
	return 0
}

// intervalOf returns the interval of an "@every" crontab, as gocron's parser rounds
// it, and 0 for any other. A time zone may precede it, and changes nothing.
func intervalOf(crontab string) time.Duration {
	at := strings.Index(crontab, "@every ")
	if at < 0 {
		return 0
	}
	schedule, _ := cron.ParseStandard(strings.TrimSpace(crontab[at:]))
	every, _ := schedule.(cron.ConstantDelaySchedule)
	return every.Delay
}
