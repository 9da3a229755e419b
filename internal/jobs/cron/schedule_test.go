package cron

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

type sourceFunc func(time.Time) time.Time

func (f sourceFunc) Next(t time.Time) time.Time { return f(t) }

const (
	minute   = 60_000
	midnight = 20_000 * day
)

func mustSchedule(t *testing.T, source Source) *Schedule {
	s, err := NewSchedule(source, midnight+1234)
	require.NoError(t, err)
	return s
}

func TestDelayIsAligned(t *testing.T) {
	for want, source := range map[int64]sourceFunc{
		1:      func(t time.Time) time.Time { return t.Add(time.Millisecond) },
		1000:   func(t time.Time) time.Time { return t.Add(time.Second) },
		minute: func(t time.Time) time.Time { return t.Add(time.Minute).Truncate(time.Second) },
		day:    func(t time.Time) time.Time { return t.AddDate(0, 0, 1) },
	} {
		require.Equal(t, midnight+want, mustSchedule(t, source).Next(midnight+want/3))
	}
}

func TestInvalidSchedules(t *testing.T) {
	for want, source := range map[string]Source{
		"every 0s":        Every(0),
		"every -1h":       Every(-time.Hour),
		"must plan a run": sourceFunc(func(time.Time) time.Time { return time.Time{} }),
		"a later time":    sourceFunc(func(t time.Time) time.Time { return t }),
		"return a later":  sourceFunc(func(t time.Time) time.Time { return Every(45 * time.Second).Next(t.Add(-1)) }),
		"its argument":    sourceFunc(func(t time.Time) time.Time { return t.AddDate(0, 1, 0) }),
		"time.Now":        sourceFunc(func(t time.Time) time.Time { return Every(time.Hour).Next(t).Add(123) }),
	} {
		_, err := NewSchedule(source, midnight)
		require.ErrorIs(t, err, &locktype.InvalidError{What: "schedule"})
		require.ErrorContains(t, err, want)
	}
}

func TestScheduleThatEndedLongAgoIsValid(t *testing.T) {
	require.Zero(t, mustSchedule(t, sourceFunc(func(t time.Time) (next time.Time) {
		if last := Time(midnight - 2*lookback); t.Before(last) {
			return last
		}
		return next
	})).Next(midnight))
}

func TestBetween(t *testing.T) {
	s := mustSchedule(t, Every(7*time.Millisecond))
	for after := range int64(30) {
		var want Runs
		for until := after + 1; until < 100; until++ {
			if until%7 == 0 {
				want = Runs{First: after - after%7 + 7, Last: until, Count: want.Count + 1}
			}
			require.Equal(t, want, s.between(after, until))
		}
	}
	require.Equal(t, Runs{First: 7, Last: 700 * day, Count: maxCount}, s.between(0, 700*day+6))
}

// Clusters store the tick.
func TestRegistrationFormat(t *testing.T) {
	r := Registration{midnight, mustSchedule(t, Every(time.Hour)).fingerprint(midnight)}
	require.EqualValues(t, -7411432708853802960, r.Tick())
	require.Equal(t, r, RecordOf("a", []locktype.JobInfo{{Name: "a#cron-schedule", Tick: r.Tick()}}, midnight).Registration)
	require.Greater(t, Registration{Since: midnight + 1}.Tick(), r.Tick())
}
