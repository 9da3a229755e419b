package cron

import "errors"

// A Miss is a number of runs that will not be made up. It is zero if there are none.
type Miss struct {
	Runs
	Cause error
}

// The causes of missed runs.
var (
	errReplaced  = errors.New("a later run is due, after an outage or a long run")
	errChanged   = errors.New("the schedule has changed since then, and the earlier one may not have planned them")
	errUncertain = errors.New("this cluster cannot know whether an earlier one ran them, which is also so in a first deployment")
)

// Unrecorded returns the runs that only this process can miss: a younger one has registered the job, and claimed a later run.
func (p *Planner) Unrecorded(r *Record) Miss {
	if !p.matches(r.Registration) || r.isRegisteredAhead() {
		return Miss{}
	}
	return p.miss(max(p.Start, p.settled), min(r.Registration.Since, r.last()-1), errUncertain)
}

// miss gives up the runs in (after, until].
func (p *Planner) miss(after, until int64, cause error) Miss {
	if runs := p.Schedule.between(after, until); runs.Count > 0 {
		return Miss{runs, cause}
	}
	return Miss{}
}
