package cron

import "time"

const (
	// onTime is for how long after its planned time a run needs no record to prove that no earlier cluster has begun it. It is
	// more than the jitter, and less than it takes to replace a cluster.
	onTime = 2000
	// youngCluster is for how long after a founding a job without a record may be an old one, whose process was slow to start.
	youngCluster = 10 * 60 * 1000
	// longestRollout is for how long a process takes its schedule for the earlier one, after another was registered.
	longestRollout = 60 * 60 * 1000
)

// A Plan is what the holder of a job's lock must do, in the order of the fields.
type Plan struct {
	Abandoned    Attempt      // report this attempt, record its end, and plan again: it was begun, and has no outcome
	Adopted      int64        // mark this run as succeeded: it was claimed before the job used election.Cron
	Unexpected   Miss         // report this, and call Planner.Settle: the record does not say whether anybody planned it
	Missed       Miss         // likewise
	Registration Registration // store this, unless it is zero
	Upcoming     Registration // likewise
	TooLate      Attempt      // store this, unless it is zero, so that no other process reports the run again
	NotBefore    int64        // wait until this time, and plan again
	Backoff      time.Duration
	Claim        int64
	Attempt      Attempt // make this attempt, unless it is zero. Without a Claim, store it first

	IsChanged bool // Registration replaces that of another schedule
	MayRepeat bool // the run of Attempt may have succeeded before the job's record was lost
}

// A Planner is one process's knowledge of a job. It outlasts a cluster that loses its record.
type Planner struct {
	Schedule    *Schedule
	AtLeastOnce bool
	Deadline    time.Duration // for the start of an attempt, after its planned time; 0 means none
	MaxAttempts int           // 0 means no limit
	Start       int64         // this process answers for the runs after this time

	settled      int64        // the runs up to this one have succeeded or been reported
	succeeded    int64        // the last run that is known to have succeeded
	matching     Registration // the last one that was seen to be of this schedule
	upcoming     upcoming     // the last result of Schedule.upcomingAfter, which is costly
	watchedSince int64        // when this process first saw the job registered in a cluster that could run it
	recovered    int64        // the last run that was seen to succeed after a failure
	lastDeath    Attempt
	lastDeathAt  int64
}

// Settle records that the runs up to planned have been reported.
func (p *Planner) Settle(planned int64) { p.settled = max(p.settled, planned) }

// Blocked reports whether a claim far in the future blocks the job, and which runs this process has missed because of it.
func (p *Planner) Blocked(r *Record, now int64) (missed Runs, isBlocked bool) {
	// This process's own clock may have been ahead.
	if p.Start = min(p.Start, now); p.settled > r.limit {
		p.settled, p.succeeded = now, min(p.succeeded, now)
	}
	p.watchedSince = min(p.watchedSince, now)
	if r.last() <= r.limit {
		return Runs{}, false
	}
	return p.Schedule.between(max(p.Start, p.settled), now), true
}

// Plan returns what is to do for a job that is not blocked, and JobStats.Due. Unless r was read under the job's lock, it only
// shows whether the lock is needed. claimsFrom is the start of a cluster of instances, and 0 in any other.
func (p *Planner) Plan(r *Record, now, claimsFrom int64) (plan Plan, due int64) {
	p.Settle(max(r.Claimed.Tick-1, r.Succeeded.Tick, r.Failed.Tick))
	if latest := r.Latest(); latest.Skipped {
		p.Settle(latest.Tick)
	}
	if r.isRegistered() {
		p.watchFrom(max(now, claimsFrom-1))
	}
	p.succeeded = max(p.succeeded, r.Succeeded.Tick)
	plan.Adopted, plan.Abandoned = p.unfinished(r)
	succeeded := max(p.succeeded, plan.Adopted)

	matches := p.HasOwnSchedule(r)
	// In a rollout, the processes with the earlier schedule must not register it again.
	plan.IsChanged = r.isRegistered() && !matches && p.matching == Registration{}
	since, isComplete := p.expectedSince(r, matches, now)
	if plan.IsChanged {
		if moved := p.movedRun(r); moved != 0 {
			since = moved - 1 // the registration stores this, so another process can make the run too
		} else {
			plan.Unexpected = p.unknown(max(r.last(), r.Registration.Since, p.settled), p.Start, errChanged)
		}
	}
	if !r.isRegistered() && p.settled == 0 {
		plan.Unexpected = p.previousRun(now, claimsFrom)
	}
	v := view{Record: r, now: now, claimsFrom: claimsFrom, since: since, isComplete: isComplete}
	after := max(r.last(), min(since, p.Start))
	if p.AtLeastOnce {
		p.planAtLeastOnce(&plan, v, max(after, succeeded), succeeded)
	} else {
		p.planAtMostOnce(&plan, v, max(after, p.settled))
	}

	mustRegister := !r.isRegistered() || plan.IsChanged
	if !isComplete && claimsFrom == 0 && !p.AtLeastOnce && !r.isRegisteredAhead() {
		since, mustRegister = now, true
	}
	from := max(since, r.Registration.Since+1)
	if !mustRegister && !matches && plan.Claim > r.Registration.Since+longestRollout { // the other schedule may have been withdrawn
		from, mustRegister, plan.IsChanged = plan.Claim-1, true, true
	}
	if mustRegister {
		plan.Registration = Registration{from, p.Schedule.fingerprint(from)}
	}
	if mustRegister || matches {
		p.planUpcoming(&plan, r)
	}

	due = p.Schedule.Next(max(succeeded, min(since, now)))
	if failed := r.Failed.Tick; failed > succeeded && (due == 0 || failed < due) {
		due = failed
	}
	return plan, due
}

// Registered records that the cluster has stored a plan's Registration.
func (p *Planner) Registered(r Registration, now int64) {
	p.matching = r
	p.watchFrom(now)
}

// WasRegistered reports whether this process has ever seen the job in a cluster's record.
func (p *Planner) WasRegistered() bool { return p.watchedSince != 0 }

// IsTooLate reports whether an attempt that begins at the given time misses the deadline of its run.
func (p *Planner) IsTooLate(run, begin int64) bool {
	return p.Deadline > 0 && begin-run > p.Deadline.Milliseconds()
}

func (p *Planner) matches(r Registration) bool {
	if r == (Registration{}) || r != p.matching && r.Fingerprint != p.Schedule.fingerprint(r.Since) {
		return false
	}
	p.matching = r
	return true
}

// unfinished classifies a claimed run that has no outcome.
func (p *Planner) unfinished(r *Record) (adopted int64, abandoned Attempt) {
	hasOpenRetry := r.Attempt.State == Begun && r.Attempt.Run == r.last() && r.Attempt.Run > p.succeeded
	if p.AtLeastOnce && hasOpenRetry {
		return 0, r.Attempt
	}
	switch c := r.Claimed; {
	case c.Tick <= max(p.succeeded, r.Failed.Tick), c.Skipped:
	case !r.isRegistered():
		if !c.Restored || !p.AtLeastOnce { // otherwise the marks may have been lost
			return c.Tick, Attempt{}
		}
	case !c.Restored || c.Tick > r.Registration.Since: // otherwise the earlier cluster may have skipped it
		return 0, r.attemptOf(c.Tick)
	}
	return 0, Attempt{}
}

// expectedSince returns the time after which this schedule's runs are expected, and whether r has all claims since then.
func (p *Planner) expectedSince(r *Record, matches bool, now int64) (since int64, isComplete bool) {
	since = max(p.Start, p.settled)
	switch last := r.last(); {
	case matches && !r.isRegisteredAhead():
		return r.Registration.Since, !r.IsRestored
	case r.isRegistered() && !r.isRegisteredAhead():
		return max(p.Start, r.Registration.Since), !r.IsRestored
	case p.Schedule.plans(last):
		return last, last == r.Claimed.Tick && !r.Claimed.Restored
	case last == 0 && p.AtLeastOnce: // a new job looks like one whose record was lost
		if latest := p.Schedule.latest(now-lookback, now); latest > p.succeeded && !p.IsTooLate(latest, now) {
			since = min(since, latest-1)
		}
	}
	return since, false
}

// A view is a record, with what one call of Plan knows about it.
type view struct {
	*Record
	now, claimsFrom int64
	since           int64 // the schedule's runs are expected after this time
	isComplete      bool  // the record has all claims since then
}

// withProof sets IsCertain of runs that follow the last claim.
func (v view) withProof(m Miss) Miss {
	m.IsCertain = m.Count > 0 && v.isComplete && m.First > v.since && m.First >= v.claimsFrom
	return m
}

// planAtMostOnce plans the latest run in (after, now], if it is certain that nobody has begun it.
func (p *Planner) planAtMostOnce(plan *Plan, v view, after int64) {
	latest := p.Schedule.latest(after, v.now)
	isRecorded := v.isComplete && latest > v.since
	switch {
	case latest == 0:
	case latest < v.claimsFrom:
		plan.Missed = p.miss(after, latest, p.knownSince(v), errUncertain)
		plan.Claim = plan.Missed.Last // so that Jobs shows a missed run as skipped
	case v.claimsFrom != 0, isRecorded, p.isOnTime(latest, v.now):
		p.planFirstAttempt(plan, v, after, latest)
	default:
		plan.Missed = p.miss(after, latest, p.knownSince(v), errUncertain)
	}
}

// planAtLeastOnce plans the latest run in (after, now], or else the retry of the last one.
func (p *Planner) planAtLeastOnce(plan *Plan, v view, after, succeeded int64) {
	if latest := p.Schedule.latest(after, v.now); latest != 0 {
		if plan.NotBefore = p.endOfPause(v.Record, v.now); plan.NotBefore != 0 {
			return
		}
		p.planFirstAttempt(plan, v, max(after, p.settled), latest)
		plan.MayRepeat = plan.Claim != 0 && p.mayHaveRun(v, latest)
	} else if v.last() > succeeded {
		p.planRetry(plan, v.Record, v.now)
	}
}

// planFirstAttempt plans a run unless it is too late, and gives up the other runs in (after, run].
func (p *Planner) planFirstAttempt(plan *Plan, v view, after, run int64) {
	if p.IsTooLate(run, v.now) {
		plan.Missed = v.withProof(p.miss(after, run, p.knownSince(v), ErrTooLate))
		if plan.Missed.Count > 0 {
			plan.TooLate = v.noAttempt(run)
		}
		return
	}
	plan.Missed = v.withProof(p.miss(after, run-1, p.knownSince(v), errReplaced))
	plan.Claim = run
	plan.Attempt = v.firstAttempt(run)
}

func (p *Planner) isOnTime(run, now int64) bool { return run > p.Start && now-run <= onTime }

// mayHaveRun reports whether a run without a claim may only have lost its claim.
func (p *Planner) mayHaveRun(v view, run int64) bool {
	if run < v.claimsFrom {
		return true
	}
	hasRunInThisCluster := v.Claimed.Tick != 0 && !v.Claimed.Restored
	wasAwaited := p.isOnTime(run, v.now) || v.claimsFrom != 0 && run > p.Start
	return !v.isComplete && !hasRunInThisCluster && !wasAwaited
}
