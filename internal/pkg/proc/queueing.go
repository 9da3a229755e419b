package proc

import (
	"sync/atomic"
	"time"
)

const (
	// queueingInterval is the least time between two measurements of the queueing delay.
	queueingInterval = 100 * time.Millisecond
	// queueingMaxAge is the age at which a measurement is ignored.
	queueingMaxAge = 2 * time.Second
)

// A queueingProbe measures the scheduling delay on demand. The periodic samples are too far apart for admission control.
type queueingProbe struct {
	running atomic.Bool
	latest  atomic.Pointer[queueingSample]
}

type queueingSample struct {
	delay time.Duration
	at    time.Time
}

// QueueingDelay returns how long work has recently waited for a processor in this process. It does not block, and starts a
// new measurement if one is due. So it costs an idle process nothing, and the first call returns 0.
func (m *SchedulingMeter) QueueingDelay() time.Duration {
	if m.fakeDelay != nil {
		return m.fakeDelay()
	}
	if m.slack.Load() > 0 { // a measurement would lengthen the run queue, and may be too old when it ends
		if delay := m.SustainedDelay(); delay > 0 {
			return delay
		}
	}
	p := &m.queueing
	latest, age := p.latest.Load(), queueingMaxAge
	if latest != nil {
		age = time.Since(latest.at)
	}
	if age >= queueingInterval && p.running.CompareAndSwap(false, true) {
		go m.measureQueueing()
	}
	if age >= queueingMaxAge {
		return 0
	}
	return latest.delay
}

// measureQueueing takes the median of three samples, since one stall is no queue.
func (m *SchedulingMeter) measureQueueing() {
	var f DelayFilter
	for range f.samples {
		f.Add(m.measureYield())
	}
	m.queueing.latest.Store(&queueingSample{f.Median(), time.Now()})
	m.queueing.running.Store(false)
}
