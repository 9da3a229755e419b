package proc

import (
	"math"
	"time"
)

// This file measures how late timers fire, to detect CPU throttling. A CPU quota lets a process run at the start of
// each period and suspends it for the rest. A sampler that wakes at the start of a period and sleeps for a whole number
// of periods would never be late, so the timers here are spread over all phases of the period.

const (
	// quotaPeriod is the default period of Linux's CPU quota. Other common periods divide it.
	quotaPeriod = 100 * time.Millisecond
	// denseStep is the spacing of the timers in a dense sample, a sample with several timers. It divides no common
	// period.
	denseStep = 13 * time.Millisecond
	// denseWindow is the final part of a sleep that a dense sample covers.
	denseWindow = 2 * quotaPeriod
)

// timerLateness sleeps for about d and returns the mean lateness of its timers. ok is false if the node has stopped.
func (e *Env) timerLateness(d time.Duration, maxTimers int) (mean time.Duration, ok bool) {
	meter, start := e.Scheduling, e.Uptime()
	if meter.fakeDelay != nil { // a test supplies the delay, so measure nothing
		return 0, e.Sleep(d)
	}
	interval, timers := meter.planSample(d)
	step := denseStep
	if timers > maxTimers {
		timers, step = maxTimers, min(quotaPeriod, interval)/time.Duration(maxTimers)
	}
	var sum, peak time.Duration
	for left := timers - 1; left >= 0; left-- {
		due := start + interval - time.Duration(left)*step
		// Publish the due time, so that SchedulingMeter.MaxDelay can tell how overdue the timer is before it fires.
		// Several Envs share the meter, and due is an uptime of this one.
		meter.mu.Lock()
		meter.samplerEnv, meter.samplerDue = e, due
		meter.mu.Unlock()
		if wait := due - e.Uptime(); wait > 0 && !e.Sleep(wait) {
			return 0, false
		}
		late := max(e.Uptime()-due, 0)
		sum, peak = sum+late, max(peak, late)
	}
	meter.mu.Lock()
	defer meter.mu.Unlock()
	meter.recentPeaks.Add(peak)
	return sum / time.Duration(timers), e.Ctx.Err() == nil
}

// planSample returns the length of the next sleep, which averages d, and the number of timers at its end. A single
// timer is cheap for an idle process and suffices to notice throttling, but its lateness is too noisy to decide on. So
// a sample uses several timers if a timer was at least StarvationThreshold late in one of the three samples that
// m.recentPeaks remembers.
func (m *SchedulingMeter) planSample(d time.Duration) (interval time.Duration, timers int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// The fractional parts of multiples of the golden ratio spread evenly over [0, 1), and computing them does not
	// consume the node's seeded random source.
	_, phase := math.Modf(0.5 + float64(m.samples)*math.Phi)
	m.samples++
	interval = d + time.Duration((phase-0.5)*float64(min(quotaPeriod, d)))
	if m.recentPeaks.Max() < StarvationThreshold {
		return interval, 1
	}
	return interval, max(int(min(interval, denseWindow)/denseStep), 1)
}
