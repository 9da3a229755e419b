package proc

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// StarvedAbove is the scheduling delay from which a process counts as starved. It is the time slice of Go's scheduler, which
// one goroutine that never blocks adds on its processor.
const StarvedAbove = 10 * time.Millisecond

// maxAllowance bounds the allowance for one wait. A process that is stopped during a sample measures the stop, and a timeout
// that is set afterwards must still end.
const maxAllowance = 2 * time.Second

// A SchedulingMeter knows how long the goroutines of this process wait for a processor. All Envs of a node share one. It has no
// goroutine: one loop of the node calls SleepAndSample. docs/design/starvation.md has the reasons.
type SchedulingMeter struct {
	injected  func() time.Duration // tests: replaces each measurement
	allowance atomic.Int64         // for one wait; 0 below StarvedAbove

	mu      sync.Mutex // nothing is taken with it held
	filter  DelayFilter
	peaks   DelayFilter // the highest timer lateness in each sample
	samples int         // how many were begun
	starved Hysteresis
	sampler *Env          // that sleeps or yields for a sample; nil if none does
	due     time.Duration // when it is to wake, as its Age counts
}

// NewSchedulingMeter returns a meter. If injected is not nil, the meter believes that instead of measuring.
func NewSchedulingMeter(injected func() time.Duration) *SchedulingMeter {
	return &SchedulingMeter{injected: injected}
}

// SleepAndSample sleeps for about d, and then takes one sample of the scheduling delay: how late timers were, which shows a
// throttled or stopped process, and how long a yield takes. A timer alone says too little, since the goroutine that it wakes runs
// next, whereas one that the network or a system call wakes waits in the global run queue.
func (e *Env) SleepAndSample(d time.Duration) bool {
	m := e.Scheduling
	late, ok := e.timerLateness(d)
	if !ok {
		return false
	}
	switch delay, changed := m.record(late, m.yield(), d, e.SustainTime()); {
	case changed && m.Starved() > 0:
		e.Log.Warn("this process is starved of CPU: bound its busy goroutines, or give it more CPU", "delay", RoundDelay(delay))
	case changed:
		e.Log.Info("this process is no longer starved of CPU", "delay", RoundDelay(delay))
	}
	return true
}

// SustainTime is how long a delay must last before anybody acts on it or warns of it.
func (e *Env) SustainTime() time.Duration { return e.LossTimeout() * 2 / 5 }

// yield returns how long the calling goroutine waits in the global run queue.
func (m *SchedulingMeter) yield() time.Duration {
	if m.injected != nil {
		return m.injected()
	}
	begun := time.Now()
	runtime.Gosched()
	return time.Since(begun)
}

// record adds a sample that was taken after a pause. It returns the delay, and whether the process began or ceased to be starved.
func (m *SchedulingMeter) record(late, yield, pause, sustain time.Duration) (delay time.Duration, changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sampler = nil
	m.filter.Add(late + yield)
	delay = m.filter.Median()
	m.allow(max(delay, yield)) // one late timer may be a process that was stopped, which says nothing of the next wait
	threshold := StarvedAbove
	if m.starved.On {
		threshold /= 2
	}
	return delay, m.starved.Observe(delay >= threshold, Evidence(pause, delay), sustain)
}

func (m *SchedulingMeter) allow(wait time.Duration) {
	if wait < StarvedAbove {
		wait = 0
	}
	m.allowance.Store(int64(min(wait, maxAllowance)))
}

// Probe measures the allowance at once. The process may have become busy since the last sample, or have none yet.
func (m *SchedulingMeter) Probe() { m.allow(m.yield()) }

// Evidence is for how much time a sample counts that was taken after a pause. Two samples have shown the median, so a long
// delay needs fewer of them than a short one.
func Evidence(pause, median time.Duration) time.Duration { return pause + 2*median }

// Delays returns the recent samples.
func (m *SchedulingMeter) Delays() *DelayFilter {
	m.mu.Lock()
	defer m.mu.Unlock()
	samples := m.filter
	return &samples
}

// Starved returns the scheduling delay if that has been high for SustainTime, and otherwise 0.
func (m *SchedulingMeter) Starved() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.starved.On {
		return 0
	}
	return m.filter.Median()
}

// Worst returns the longest recent wait. It includes that of a sample which is overdue, since the sampler is starved too.
func (m *SchedulingMeter) Worst() time.Duration {
	m.mu.Lock()
	worst, sampler, due := max(m.filter.Max(), m.peaks.Max()), m.sampler, m.due
	m.mu.Unlock()
	if sampler != nil {
		worst = max(worst, sampler.Age()-due)
	}
	return worst
}

// Allowance is what a timeout needs in addition if what it bounds waits so many times for a processor. It is 0 in a process that
// is not starved. It must never extend the trust in a lease.
func (m *SchedulingMeter) Allowance(waits int) time.Duration {
	return time.Duration(waits) * time.Duration(m.allowance.Load())
}

// RoundDelay rounds a delay for people.
func RoundDelay(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
