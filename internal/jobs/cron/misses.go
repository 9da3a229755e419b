package cron

import (
	"cmp"
	"errors"
	"math"
)

// A Miss is a number of runs that will not be made up. It is zero if there are none.
type Miss struct {
	Runs         // these were expected, and count as skipped
	Unknown Runs // these precede all knowledge of the job, so they may have happened, or may never have been planned
	Cause   error
	// IsCertain says that the record proves that no process has begun any of Runs.
	IsCertain bool
}

// The causes of missed runs.
var (
	errReplaced  = errors.New("a later run is due, after an outage or a long run")
	errChanged   = errors.New("the schedule has changed since then, and the earlier one may not have planned them")
	errUncertain = errors.New("this cluster cannot know whether an earlier one ran them")
	ErrTooLate   = errors.New("the StartingDeadline has passed")
	errNoRecord  = errors.New("the job is new, or its record was lost when all processes stopped")
)

// Unrecorded returns the runs that only this process can miss: a younger one has registered the job, and claimed a later run.
func (p *Planner) Unrecorded(r *Record) Miss {
	if !p.HasOwnSchedule(r) || r.isRegisteredAhead() {
		return Miss{}
	}
	return p.miss(max(p.Start, p.settled), min(r.Registration.Since, r.last()-1), cmp.Or(p.watchedSince, never), errUncertain)
}

// never is later than every planned time.
const never = math.MaxInt64

// previousRun returns the last run before this process's start, for a job without a record. All instances may have been
// down at that time.
func (p *Planner) previousRun(now, claimsFrom int64) Miss {
	previous := p.Schedule.latest(p.Start-lookback, p.Start)
	mayBeOldJob := previous < claimsFrom || p.Start < claimsFrom+youngCluster
	isMadeUp := p.AtLeastOnce && !p.IsTooLate(previous, now)
	if previous == 0 || !mayBeOldJob || isMadeUp {
		return Miss{}
	}
	return p.unknown(previous-1, previous, errNoRecord)
}

func (p *Planner) watchFrom(t int64) { p.watchedSince = cmp.Or(p.watchedSince, t) }

// knownSince returns the time after which the record or this process proves that the job existed, and could have run.
func (p *Planner) knownSince(v view) int64 {
	watched := cmp.Or(p.watchedSince, never)
	switch {
	case v.IsRestored || v.Latest().Restored:
		return min(watched, v.since)
	case v.isRegistered() || v.last() != 0:
		// A registration counts from the start of its process, which may have waited for the first cluster.
		return min(watched, max(v.since, v.claimsFrom-1))
	}
	return watched
}

// miss gives up the runs in (after, until]. The runs up to knownSince are unknown.
func (p *Planner) miss(after, until, knownSince int64, cause error) Miss {
	m := Miss{
		Unknown: p.Schedule.between(after, min(until, knownSince)),
		Runs:    p.Schedule.between(max(after, knownSince), until),
	}
	if m != (Miss{}) {
		m.Cause = cause
	}
	return m
}

func (p *Planner) unknown(after, until int64, cause error) Miss {
	return p.miss(after, until, never, cause)
}
