package cron

import (
	"cmp"
	"time"
)

const (
	// maxBackoff is the longest delay of a retry after an error, in units of Schedule.Unit.
	maxBackoff = 64
	// minDeathBackoff is the delay after the second death. It is the longest that Kubernetes waits to restart a container,
	// so the dead process is back before the run can kill another.
	minDeathBackoff = 5 * time.Minute
	maxDeathBackoff = time.Hour

	// A single death is usually not the run's fault, so its retry gets the backoff of an error.
	deathsToDelayRetries = 2
	// Each run of a frequent job can kill a process too. But delaying new runs skips some, so it needs more evidence.
	deathsToDelayRuns = 3
)

// planRetry plans the next attempt of the last run, if one is left.
func (p *Planner) planRetry(plan *Plan, r *Record, now int64) {
	last := r.attemptOf(r.last())
	notBefore := p.endOfDeathBackoff(r, last, now)
	begin := max(now, notBefore)
	nextRun := p.Schedule.Next(now)

	isReplaced := nextRun != 0 && nextRun <= begin
	if p.isExhausted(last) || last.State == Requested || isReplaced || p.IsTooLate(last.Run, begin) {
		return
	}
	plan.Attempt = Attempt{Run: last.Run, Number: min(last.Number+1, MaxAttempts), State: Begun, Deaths: last.Deaths}
	plan.MayRepeat = r.Latest().Restored || r.Claimed.Skipped
	switch {
	case notBefore == 0:
		plan.Backoff = p.backoff(r, now)
	case notBefore > now:
		plan.NotBefore = notBefore
	}
}

// endOfDeathBackoff returns the earliest time for a retry after repeated deaths, or else 0.
func (p *Planner) endOfDeathBackoff(r *Record, last Attempt, now int64) int64 {
	if last.State != Died || last.Deaths < deathsToDelayRetries {
		return 0
	}
	if last != p.lastDeath {
		p.lastDeath = last
		p.lastDeathAt = r.attempted.ClaimedAt.UnixMilli()
	}
	p.lastDeathAt = min(p.lastDeathAt, now) // the clock that recorded the death may be ahead
	return p.lastDeathAt + min(minDeathBackoff<<(last.Deaths-deathsToDelayRetries), maxDeathBackoff).Milliseconds()
}

// endOfPause returns the time until which repeated deaths delay even a new run, or 0 if the run may start now.
func (p *Planner) endOfPause(r *Record, now int64) int64 {
	if end := p.endOfDeathBackoff(r, r.Attempt, now); end > now && r.deaths() >= deathsToDelayRuns {
		return end
	}
	return 0
}

// FailedForGood returns the last run that has failed, and the time of its last failure. It returns 0 if that run has
// succeeded since, or may still succeed. plan is the result of Plan for the same record.
func (p *Planner) FailedForGood(r *Record, plan *Plan) (run int64, at time.Time) {
	run = r.Failed.Tick
	if run == p.succeeded {
		p.recovered = run
	}
	hasRetryWithoutFailure := r.Attempt.Run == run && r.Attempt.State == Begun
	isSuperseded := r.Attempt.Run > run // the mark no longer says how the run's retries ended
	if run == 0 || run == p.recovered || run == plan.Attempt.Run || hasRetryWithoutFailure || isSuperseded {
		return 0, time.Time{}
	}
	if r.Attempt.Run == run {
		return run, r.attempted.ClaimedAt
	}
	if p.AtLeastOnce && p.succeeded > run { // release 21f55865 does not record whether a retry has succeeded
		return 0, time.Time{}
	}
	return run, r.Failed.ClaimedAt
}

// WhyGivenUp says why a run that has failed for good gets no retry.
func (p *Planner) WhyGivenUp(r *Record, run int64) string {
	next := p.Schedule.Next(run)
	switch last := r.attemptOf(run); {
	case last.State == Requested:
		return "an operator has requested it"
	case p.isExhausted(last):
		return "it has reached MaxAttempts"
	case p.IsTooLate(run, cmp.Or(next, never)):
		return "a retry would miss the StartingDeadline"
	}
	return "the next run is due before a retry"
}

func (p *Planner) isExhausted(last Attempt) bool {
	return p.MaxAttempts > 0 && last.Number >= p.MaxAttempts
}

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
