package cron

import (
	"reflect"
	"time"
)

// zoneProbeStep is the least time between two questions of DependsOnLocalZone. It is less than an hour, so that each hour
// gets a question, and no divisor of an hour, so that the minutes vary.
const zoneProbeStep = 53 * time.Minute

// DependsOnLocalZone reports whether a source plans other times in this process's time zone than in UTC. It looks a year
// ahead, since a zone such as London's equals UTC in winter.
func DependsOnLocalZone(source Source, now time.Time) bool {
	return differsFromUTC(source, now.Local())
}

// differsFromUTC reports whether a source plans other times in the zone of from than in UTC.
func differsFromUTC(source Source, from time.Time) bool {
	_, offset := from.Zone()
	if _, nextChange := from.ZoneBounds(); offset == 0 && nextChange.IsZero() {
		return false
	}
	for t, end := from, from.Add(lookback*time.Millisecond); t.Before(end); {
		next := source.Next(t)
		if !next.Equal(source.Next(t.UTC())) {
			return true
		}
		if next.IsZero() {
			break
		}
		t = t.Add(max(next.Sub(t), zoneProbeStep))
	}
	return false
}

// calendarZone returns the time zone whose days a source means, or nil if the source does not reveal it.
func calendarZone(source Source, now int64) *time.Location {
	if _, ok := source.(Every); ok {
		return time.UTC
	}
	asked := Time(now).In(time.FixedZone("probe", int(zoneProbeStep.Seconds())))
	answer := source.Next(asked)
	if !answer.Equal(source.Next(Time(now))) {
		return time.UTC // it takes the zone from its argument
	}
	// The local zone means nothing, since time.Unix returns it too.
	if zone := answer.Location(); zone != asked.Location() && zone != time.Local {
		return zone
	}
	return locationField(source)
}

// locationField returns the field Location of a source, or nil. robfig keeps CRON_TZ there, and answers in the zone of
// the argument.
func locationField(source Source) *time.Location {
	value := reflect.Indirect(reflect.ValueOf(source))
	if value.Kind() != reflect.Struct {
		return nil
	}
	for field, content := range value.Fields() {
		if field.Name != "Location" {
			continue
		}
		zone, _ := reflect.TypeAssert[*time.Location](content)
		if zone == time.Local { // robfig's value for the zone of the argument
			return time.UTC
		}
		return zone
	}
	return nil
}
