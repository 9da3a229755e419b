package proc

import (
	"math"
	"time"
)

// A CPU quota lets a process run at the start of each period, and stops it for the rest. A sampler that wakes at the start of one
// period and sleeps for a whole number of periods is never late. So the timers in this file cover all phases of the period.

const (
	// quotaPeriod is the default period of Linux's CPU quota. Other common periods divide it.
	quotaPeriod = 100 * time.Millisecond
	// denseStep separates the timers of a dense sample. It divides no common period.
	denseStep = 13 * time.Millisecond
	// denseWindow is the part of a pause that a dense sample covers.
	denseWindow = 2 * quotaPeriod
)

// timerLateness sleeps for about d, and returns the mean lateness of its timers. ok is false if the node has ended.
func (e *Env) timerLateness(d time.Duration) (mean time.Duration, ok bool) {
	m, begun := e.Scheduling, e.Age()
	if m.injected != nil {
		return 0, e.Sleep(d)
	}
	pause, timers := m.plan(d)
	var sum, peak time.Duration
	for left := timers - 1; left >= 0; left-- {
		due := begun + pause - time.Duration(left)*denseStep
		m.mu.Lock()
		m.sampler, m.due = e, due
		m.mu.Unlock()
		if wait := due - e.Age(); wait > 0 && !e.Sleep(wait) {
			return 0, false
		}
		late := max(e.Age()-due, 0)
		sum, peak = sum+late, max(peak, late)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peaks.Add(peak)
	return sum / time.Duration(timers), e.Ctx.Err() == nil
}

// plan returns the length of the next pause, which is d on average, and with how many timers it ends. One timer is enough to
// notice throttling and is cheap for an idle process, but its lateness is too noisy for a verdict.
func (m *SchedulingMeter) plan(d time.Duration) (pause time.Duration, timers int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// Multiples of the golden ratio spread evenly, and leave the node's seeded random source alone.
	_, phase := math.Modf(0.5 + float64(m.samples)*math.Phi)
	m.samples++
	pause = d + time.Duration((phase-0.5)*float64(min(quotaPeriod, d)))
	if m.peaks.Max() < StarvedAbove {
		return pause, 1
	}
	return pause, max(int(min(pause, denseWindow)/denseStep), 1)
}
