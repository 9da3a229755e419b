package cron

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
)

// A Source is the schedule that the user passes: see election.Schedule.
type Source interface{ Next(time.Time) time.Time }

// Every plans the multiples of an interval since 1970.
type Every time.Duration

// Next returns the first multiple after t, or the zero time if the interval is not positive.
func (e Every) Next(t time.Time) time.Time {
	if e <= 0 {
		return time.Time{}
	}
	rest := t.UnixNano() % int64(e)
	if rest < 0 {
		rest += int64(e)
	}
	return t.Round(0).Add(time.Duration(int64(e) - rest))
}

// A Schedule is a Source whose answers are checked. After an invalid one it plans nothing, and Err says why.
type Schedule struct {
	source Source
	err    error
}

const (
	day = 24 * 60 * 60 * 1000
	// lookback is how far the last planned time of a new job can be in the past. It covers a yearly job.
	lookback = 370 * day
)

const (
	ruleLater = "must return a later time, or the zero time after the last run"
	ruleZone  = "must not depend on the time zone of this process, or a process in another zone would repeat each run. " +
		`Name the zone, as in "CRON_TZ=Europe/Berlin 0 4 * * *", or with t.In(zone) in your own Next`
)

// NewSchedule aligns a source that adds a fixed interval to its argument, and rejects any other that depends on when or
// where it is asked.
func NewSchedule(source Source, now int64) (*Schedule, error) {
	if interval, ok := fixedDelay(source); ok {
		source = Every(interval)
	}
	if e, ok := source.(Every); ok && (e <= 0 || time.Duration(e)%time.Millisecond != 0) {
		return nil, check.Invalid("schedule", "every "+time.Duration(e).String(), "the interval must be a positive number of whole milliseconds")
	}
	if DependsOnLocalZone(source, Time(now)) {
		return nil, check.Invalid("schedule", fmt.Sprintf("%T", source), ruleZone)
	}
	s := &Schedule{source: source}
	if s.Next(now) == 0 && s.Next(now-lookback) == 0 && s.Next(0) == 0 && s.err == nil {
		return nil, check.Invalid("schedule", fmt.Sprintf("%T", source), "must plan a run, but Next returns the zero time")
	}
	s.checkSamples(now)
	return s, s.err
}

// checkSamples rejects the source if most of its next times are inconsistent. A few may be, around a change of daylight saving.
func (s *Schedule) checkSamples(now int64) {
	const samples = 8
	var inclusive, relative int
	for t, n := s.Next(now), 0; t != 0 && n < samples; t, n = s.Next(t), n+1 {
		if next := s.source.Next(time.UnixMilli(t).UTC()); !next.IsZero() && !next.After(Time(t)) {
			if inclusive++; inclusive > samples/2 {
				s.reject(Time(t), next, ruleLater)
			}
		} else if again := s.Next(t - 1); again != t && s.err == nil {
			if relative++; relative > samples/2 {
				s.reject(Time(t-1), Time(again), fmt.Sprintf("must not count from its argument: it planned %s when asked earlier, "+
					"so processes would plan different runs. Use election.Every or a cron expression", Time(t).Format(time.RFC3339Nano)))
			}
		}
	}
}

// fixedDelay detects a source such as robfig's "@every". It asks at constant times, so that all processes agree, and at
// whole seconds, to which robfig rounds. The times differ in every field of the calendar.
func fixedDelay(source Source) (delay time.Duration, ok bool) {
	for i := range 60 {
		t := time.Date(2030+i%5, time.Month(1+i%12), 1+i%28, i%24, 7*i%60, i, 0, time.UTC)
		next := source.Next(t)
		if !next.After(t) || i > 0 && next.Sub(t) != delay {
			return 0, false
		}
		delay = next.Sub(t)
	}
	// A source that plans each second, or part of one, is aligned already.
	t := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).Add(delay)
	return delay, !source.Next(t.Add(-1)).Equal(t)
}

// Time converts a time of this package to UTC, so that all processes print it alike.
func Time(t int64) time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(t).UTC()
}

// Err returns the error for the source's first invalid answer.
func (s *Schedule) Err() error { return s.err }

// Next returns the first planned time after t.
func (s *Schedule) Next(t int64) int64 {
	if s.err != nil {
		return 0
	}
	asked := time.UnixMilli(t).UTC() // so that all processes get the same answer
	next := s.source.Next(asked)
	// In some time zones, robfig answers with an earlier time during the hour that daylight saving repeats.
	for limit := asked.Add(2 * time.Hour); !next.IsZero() && !next.After(asked) && asked.Before(limit); {
		asked = asked.Add(time.Minute)
		next = s.source.Next(asked)
	}
	switch {
	case next.IsZero():
	case !next.After(asked):
		s.reject(asked, next, ruleLater)
	case next.Nanosecond()%int(time.Millisecond) != 0:
		s.reject(asked, next, "must plan whole milliseconds, the same in every process, so it cannot count from time.Now")
	default:
		return next.UnixMilli()
	}
	return 0
}

func (s *Schedule) reject(asked, next time.Time, rule string) {
	s.err = check.Invalid("schedule", fmt.Sprintf("Next(%s) = %s", asked.Format(time.RFC3339Nano), next.Format(time.RFC3339Nano)), rule)
}

func (s *Schedule) plans(t int64) bool { return t != 0 && s.Next(t-1) == t }

// latest returns the last planned time in (after, until]. It bisects, since an outage can span millions of runs.
func (s *Schedule) latest(after, until int64) (found int64) {
	for probe := after; after < until; probe = after + (until-after)/2 {
		if t := s.Next(probe); t != 0 && t <= until {
			found, after = t, t
		} else {
			until = probe
		}
	}
	return found
}

// Runs are consecutive planned times.
type Runs struct {
	First, Last int64
	Count       uint64 // a Schedule counts only up to maxCount
}

const maxCount = 100_000

// RunsAt returns the runs at the given times, which may be in any order. A zero time counts, but sets neither First nor Last.
func RunsAt(times ...time.Time) Runs {
	runs := Runs{Count: uint64(len(times))}
	for _, t := range times {
		if t.IsZero() {
			continue
		}
		tick := t.UnixMilli()
		if runs.First == 0 || tick < runs.First {
			runs.First = tick
		}
		runs.Last = max(runs.Last, tick)
	}
	return runs
}

// between returns the planned times in (after, until].
func (s *Schedule) between(after, until int64) Runs {
	last := s.latest(after, until)
	if last == 0 {
		return Runs{}
	}
	runs := Runs{First: s.Next(after), Last: last}
	for t := runs.First; t != 0 && t <= last && runs.Count < maxCount; t = s.Next(t) {
		runs.Count++
	}
	return runs
}

// fingerprint hashes a sample of the planned times in the year after since. Clusters store it, so it must not change.
func (s *Schedule) fingerprint(since int64) uint32 {
	var sample []byte
	for offset := int64(0); offset < lookback; offset += offset/8 + 1000 {
		sample = binary.BigEndian.AppendUint64(sample, uint64(s.Next(since+offset)))
	}
	return crc32.ChecksumIEEE(sample) >> (32 - fingerprintBits)
}

// Unit returns the scale of the delays around a run: a second, or a tenth of the time until the next run if that is less.
func (s *Schedule) Unit(planned int64) time.Duration {
	if next := s.Next(planned); next != 0 && next-planned < 10_000 {
		return time.Duration(next-planned) * time.Millisecond / 10
	}
	return time.Second
}
