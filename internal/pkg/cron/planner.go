package cron

import "time"

const (
	// onTime is for how long after its planned time a run needs no record to prove that no earlier cluster has begun it. It is
	// more than the jitter, and less than it takes to replace a cluster.
	onTime = 2000
	// maxBackoff is the longest delay of a retry, in units of Schedule.Unit.
	maxBackoff = 64
	// youngCluster is for how long after a founding a job without a record may be an old one, whose process was slow to start.
	youngCluster = 10 * 60 * 1000
	// longestRollout is for how long a process takes its schedule for the earlier one, after another was registered.
	longestRollout = 60 * 60 * 1000
)

// A Plan is what the holder of a job's lock must do, in the order of the fields.
type Plan struct {
	Adopted      int64        // mark this run as succeeded: it was claimed before the job used election.Cron
	Abandoned    int64        // report this run, and mark it as failed: it was claimed, and has no outcome
	Unexpected   Miss         // report this, and call Planner.Settle: the record does not say whether anybody planned it
	Missed       Miss         // likewise
	Registration Registration // store this, unless it is zero
	Backoff      time.Duration
	Claim        int64
	Run          int64

	IsChanged bool // Registration replaces that of another schedule
}

// A Planner is one process's knowledge of a job. It outlasts a cluster that loses its record.
type Planner struct {
	Schedule    *Schedule
	AtLeastOnce bool
	Start       int64 // this process answers for the runs after this time

	settled   int64        // the runs up to this one have succeeded or been reported
	succeeded int64        // the last run that is known to have succeeded
	matching  Registration // the last one that was seen to be of this schedule
}

// Settle records that the runs up to planned have been reported.
func (p *Planner) Settle(planned int64) { p.settled = max(p.settled, planned) }

// Blocked reports whether a claim far in the future blocks the job, and which runs this process has missed because of it.
func (p *Planner) Blocked(r *Record, now int64) (missed Runs, isBlocked bool) {
	// This process's own clock may have been ahead.
	if p.Start = min(p.Start, now); p.settled > r.limit {
		p.settled, p.succeeded = now, min(p.succeeded, now)
	}
	if r.last() <= r.limit {
		return Runs{}, false
	}
	return p.Schedule.between(max(p.Start, p.settled), now), true
}

// Plan returns what is to do for a job that is not blocked, and JobStats.Due. Unless r was read under the job's lock, it only
// shows whether the lock is needed. claimsFrom is the start of a cluster of instances, and 0 in any other.
func (p *Planner) Plan(r *Record, now, claimsFrom int64) (plan Plan, due int64) {
	p.Settle(max(r.Claimed.Tick-1, r.Succeeded.Tick, r.Failed.Tick))
	if r.Claimed.Skipped {
		p.Settle(r.Claimed.Tick)
	}
	p.succeeded = max(p.succeeded, r.Succeeded.Tick)
	plan.Adopted, plan.Abandoned = p.unfinished(r)
	succeeded := max(p.succeeded, plan.Adopted)

	matches := p.matches(r.Registration)
	// In a rollout, the processes with the earlier schedule must not register it again.
	plan.IsChanged = r.isRegistered() && !matches && p.matching == Registration{}
	if plan.IsChanged {
		plan.Unexpected = p.miss(max(r.last(), r.Registration.Since, p.settled), p.Start, errChanged)
	}
	since, isComplete := p.expectedSince(r, matches, now)
	after := max(r.last(), min(since, p.Start))
	if p.AtLeastOnce {
		p.planAtLeastOnce(&plan, r, max(after, succeeded), succeeded, now)
	} else {
		if !r.isRegistered() && p.settled == 0 { // all instances may have been down at the last planned time
			switch previous := p.Schedule.latest(p.Start-lookback, p.Start); {
			case previous == 0:
			case previous < claimsFrom:
				after = previous - 1
			case p.Start < claimsFrom+youngCluster:
				plan.Unexpected = p.miss(previous-1, previous, errUncertain)
			}
		}
		p.planAtMostOnce(&plan, max(after, p.settled), now, claimsFrom, func(t int64) bool { return isComplete && !r.MayBeRestored && t > since })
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

	due = p.Schedule.Next(max(succeeded, min(since, now)))
	if failed := r.Failed.Tick; failed > succeeded && (due == 0 || failed < due) {
		due = failed
	}
	return plan, due
}

// Registered records that the cluster has stored a plan's Registration.
func (p *Planner) Registered(r Registration) { p.matching = r }

func (p *Planner) matches(r Registration) bool {
	if r == (Registration{}) || r != p.matching && r.Fingerprint != p.Schedule.fingerprint(r.Since) {
		return false
	}
	p.matching = r
	return true
}

// unfinished classifies a claimed run that has no outcome.
func (p *Planner) unfinished(r *Record) (adopted, abandoned int64) {
	switch c := r.Claimed; {
	case c.Tick <= max(p.succeeded, r.Failed.Tick), c.Skipped:
	case !r.isRegistered():
		if !c.Restored || !p.AtLeastOnce { // otherwise the marks may have been lost
			return c.Tick, 0
		}
	case !c.Restored || c.Tick > r.Registration.Since: // otherwise the earlier cluster may have skipped it
		return 0, c.Tick
	}
	return 0, 0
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
		if latest := p.Schedule.latest(now-lookback, now); latest > p.succeeded {
			since = min(since, latest-1)
		}
	}
	return since, false
}

// planAtMostOnce plans the latest run in (after, now], if it is certain that nobody has begun it.
func (p *Planner) planAtMostOnce(plan *Plan, after, now, claimsFrom int64, isRecorded func(int64) bool) {
	switch latest := p.Schedule.latest(after, now); {
	case latest == 0:
	case latest < claimsFrom:
		plan.Missed = p.miss(after, latest, errUncertain)
		plan.Claim = latest // so that Jobs shows it as skipped
	case claimsFrom != 0, isRecorded(latest), latest > p.Start && now-latest <= onTime:
		plan.Missed = p.miss(after, latest-1, errReplaced)
		plan.Claim, plan.Run = latest, latest
	default:
		plan.Missed = p.miss(after, latest, errUncertain)
	}
}

// planAtLeastOnce plans the latest run in (after, now], or else the retry of the last one.
func (p *Planner) planAtLeastOnce(plan *Plan, r *Record, after, succeeded, now int64) {
	if latest := p.Schedule.latest(after, now); latest != 0 {
		plan.Missed = p.miss(max(after, p.settled), latest-1, errReplaced)
		plan.Claim, plan.Run = latest, latest
	} else if r.last() > succeeded {
		plan.Run, plan.Backoff = r.last(), p.backoff(r, now)
	}
}
