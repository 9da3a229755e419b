package spread

import (
	"math"
	"slices"
	"time"
)

// meterIntervals is the number of intervals over which a Meter averages.
const meterIntervals = 9

// A Meter measures the load of one key. It averages the last few intervals, each of which ends with a sample that shows
// progress. So the window of a busy key is short, and a key that reports a batch every few minutes has a steady load too.
type Meter struct {
	intervals []interval // oldest first; none until the key has had a load
	openedAt  time.Time  // when the current interval began
	counted   uint64     // the key's units until then
}

type interval struct {
	units  float64
	length time.Duration
}

// NewMeter returns the meter of a key that starts now. load is the key's last load on its former member, or 0.
func NewMeter(load float64, now time.Time) *Meter {
	m := &Meter{openedAt: now}
	if load > 0 {
		m.intervals = slices.Repeat([]interval{{units: load * SampleInterval.Hours(), length: SampleInterval}}, meterIntervals)
	}
	return m
}

// Sample takes in how many units the key has reported since its start.
//
// A key that fails keeps its load. Otherwise a member whose keys fail would seem idle, and would get more keys.
func (m *Meter) Sample(units uint64, isFailing bool, now time.Time) {
	current := interval{units: float64(units - m.counted), length: now.Sub(m.openedAt)}
	switch {
	case current.length < SampleInterval/2: // a rate needs more time
		return
	case current.units > 0:
	case isFailing:
		m.openedAt = now
		return
	case !m.isOverdue(current.length):
		return
	}
	current.length = min(current.length, maxMeterInterval)
	m.intervals = append(slices.Delete(m.intervals, 0, max(len(m.intervals)+1-meterIntervals, 0)), current)
	m.openedAt = now
	m.counted = units
}

// isOverdue reports whether a silence is so unusual for the key that its load must have dropped.
func (m *Meter) isOverdue(silence time.Duration) bool {
	return len(m.intervals) > 0 && silence >= min(2*m.sum().length/time.Duration(len(m.intervals)), maxMeterInterval)
}

func (m *Meter) sum() (all interval) {
	for _, i := range m.intervals {
		all.units += i.units
		all.length += i.length
	}
	return all
}

// Load returns the key's load.
func (m *Meter) Load() float64 {
	if len(m.intervals) == 0 {
		return 0
	}
	all := m.sum()
	return min(math.Round(all.units/all.length.Hours()), maxLoad)
}
