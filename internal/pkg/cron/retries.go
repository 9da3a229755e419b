package cron

import "time"

// backoff returns the time until the next retry. Retries count from the first failure, so that more processes do not make
// them more frequent, and restarts do not postpone them.
func (p *Planner) backoff(r *Record, now int64) time.Duration {
	var elapsed time.Duration
	if r.Failed.Tick == r.last() {
		elapsed = max(Time(now).Sub(r.Failed.ClaimedAt), 0)
	}
	unit := max(p.Schedule.Unit(r.last()), time.Millisecond)
	step := unit
	for 2*step <= elapsed && step < maxBackoff*unit {
		step *= 2
	}
	delay := step - elapsed%step
	if next := p.Schedule.Next(now); next != 0 {
		delay = min(delay, Time(next).Sub(Time(now)))
	}
	return delay
}
