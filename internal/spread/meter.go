package spread

import (
	"math"
	"slices"
	"time"
)

const (
	// A Meter averages up to maxIntervals, so that a load which varies seems steady.
	maxIntervals = 30
	// If the last recentIntervals show another load, it forgets the earlier ones. The two loads must differ by minDeviations
	// standard deviations of an interval, and by the factor minChange.
	recentIntervals = 3
	minDeviations   = 4
	minChange       = 1.15
	// Fewer than provenIntervals do not show how much a load varies. It must then change by the factor minEarlyChange.
	provenIntervals = 12
	minEarlyChange  = 2
	// The load of a silent key fades to zero over fadeIntervals of the usual length.
	fadeIntervals = 6
)

// A Meter measures the load of one key. It averages over intervals, each of which ends with a sample that shows progress. So
// a key that reports a batch every few minutes has a steady load too.
type Meter struct {
	// Load is the key's load, and Noise its standard error.
	Load, Noise float64

	intervals intervals // oldest first
	openedAt  time.Time // when the current interval began
	counted   uint64    // the key's units until then

	lastUnits    uint64 // as LastProgress has last seen them
	lastProgress time.Time
}

type interval struct {
	units, hours float32
}

type intervals []interval

// NewMeter returns the meter of a key that starts now. load is the key's last load on its former member, or 0.
func NewMeter(load float64, now time.Time) *Meter {
	m := &Meter{Load: load, openedAt: now}
	if load > 0 {
		hours := min(max(1/load, SampleInterval.Hours()), maxMeterInterval.Hours()) // the key needs that long for one unit
		m.intervals = slices.Repeat(intervals{{units: float32(load * hours), hours: float32(hours)}}, provenIntervals)
	}
	return m
}

// Sample takes in how many units the key has reported since its start.
//
// A key that fails keeps its load. Otherwise a member whose keys fail would seem idle, and would get more keys.
func (m *Meter) Sample(units uint64, isFailing bool, now time.Time) {
	m.LastProgress(units, now)
	switch open := now.Sub(m.openedAt); {
	case open < SampleInterval/2: // a rate needs more time
	case units != m.counted:
		m.add(interval{units: float32(units - m.counted), hours: float32(min(open, maxMeterInterval).Hours())})
		m.openedAt, m.counted = now, units
		m.update(1)
	case isFailing:
		m.openedAt = now
	case len(m.intervals) > 0:
		_, hours := m.intervals.sum()
		missed := max(open.Hours()/(hours/float64(len(m.intervals)))-1, 0)
		m.update(max(1-missed/fadeIntervals, 0))
		if missed >= fadeIntervals {
			m.intervals = nil
		}
	}
}

// LastProgress takes in the units as Sample does, and returns when the meter has last seen them grow, or the zero time.
func (m *Meter) LastProgress(units uint64, now time.Time) time.Time {
	if units != m.lastUnits {
		m.lastUnits, m.lastProgress = units, now
	}
	return m.lastProgress
}

func (m *Meter) add(latest interval) {
	m.intervals = append(slices.Delete(m.intervals, 0, max(len(m.intervals)+1-maxIntervals, 0)), latest)
	if earlier := len(m.intervals) - recentIntervals; earlier > 0 && m.intervals[earlier:].differFrom(m.intervals[:earlier]) {
		m.intervals = slices.Delete(m.intervals, 0, earlier)
	}
}

// update sets the results. share is the part of the load that has not faded.
func (m *Meter) update(share float64) {
	units, hours := m.intervals.sum()
	deviation := units // a single interval says little
	if len(m.intervals) > 1 {
		deviation = m.intervals.deviation() * math.Sqrt(float64(len(m.intervals)))
	}
	m.Load = min(math.Round(share*units/hours), maxLoad)
	m.Noise = min(share*deviation/hours, maxLoad)
}

func (all intervals) sum() (units, hours float64) {
	for _, i := range all {
		units += float64(i.units)
		hours += float64(i.hours)
	}
	return units, hours
}

// deviation returns the standard deviation of an interval's units from what its length predicts.
func (all intervals) deviation() float64 {
	units, hours := all.sum()
	var squares float64
	for _, i := range all {
		residual := float64(i.units) - float64(i.hours)*units/hours
		squares += residual * residual
	}
	return math.Sqrt(squares / float64(max(len(all)-1, 1)))
}

func (all intervals) differFrom(earlier intervals) bool {
	units, hours := all.sum()
	earlierUnits, earlierHours := earlier.sum()
	expected := hours * earlierUnits / earlierHours
	factor := minChange
	if len(earlier) < provenIntervals {
		factor = minEarlyChange
	}
	return max(units, expected) > factor*min(units, expected) &&
		math.Abs(units-expected) > minDeviations*earlier.deviation()*float64(len(all))
}
