package cron

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"
)

func mustZone(t *testing.T, name string) *time.Location {
	zone, err := time.LoadLocation(name)
	require.NoError(t, err)
	return zone
}

// A calendar plans the quarter hours that match. Like robfig's schedules, it answers in the zone of the argument, which
// it also uses if Location is time.Local.
type calendar struct {
	Location *time.Location
	matches  func(time.Time) bool
}

func (c *calendar) Next(t time.Time) time.Time {
	zone := c.Location
	if zone == time.Local {
		zone = t.Location()
	}
	for {
		if t = t.Truncate(15 * time.Minute).Add(15 * time.Minute); c.matches(t.In(zone)) {
			return t
		}
	}
}

func TestDependenceOnTheZone(t *testing.T) {
	hourly := func(t time.Time) bool { return t.Minute() == 0 }
	atFour := func(t time.Time) bool { return hourly(t) && t.Hour() == 4 }
	for name, c := range map[string]struct {
		zone    string
		source  Source
		depends bool
	}{
		"daily":                  {"Europe/Berlin", &calendar{time.Local, atFour}, true},
		"daily, in summer":       {"Europe/London", &calendar{time.Local, atFour}, true},
		"hourly, at half past":   {"Asia/Kolkata", &calendar{time.Local, hourly}, true},
		"all but one hour":       {"Europe/London", &calendar{time.Local, func(t time.Time) bool { return t.Hour() != 13 }}, true},
		"all but one day":        {"Asia/Tokyo", &calendar{time.Local, func(t time.Time) bool { return t.YearDay() != 300 }}, true},
		"hourly, on the hour":    {"Europe/Berlin", &calendar{time.Local, hourly}, false},
		"in UTC":                 {"Etc/UTC", &calendar{time.Local, atFour}, false},
		"in a zone equal to UTC": {"Atlantic/Reykjavik", &calendar{time.Local, atFour}, false},
		"with a zone of its own": {"Europe/Berlin", &calendar{mustZone(t, "Europe/Berlin"), atFour}, false},
		"an interval":            {"Asia/Kolkata", Every(time.Millisecond), false},
		"after the last run":     {"Asia/Kolkata", sourceFunc(func(time.Time) time.Time { return time.Time{} }), false},
	} {
		winter := time.Date(2027, 1, 8, 12, 0, 0, 0, mustZone(t, c.zone))
		require.Equal(t, c.depends, differsFromUTC(c.source, winter), name)
	}
}
