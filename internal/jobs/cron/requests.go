package cron

import (
	"errors"
	"math"
)

// RequestTick encodes the number of a requested run. It is negative, so that no release takes it for a time in the future.
func RequestTick(number int) int64 { return math.MinInt64 | int64(number) }

// Requests says which numbers a job's requested runs have had.
//
// The numbers do not begin at 1, but after Epoch. So a request that is repeated after the record was forgotten or lost does
// not look like a new one.
type Requests struct {
	// Epoch grows when the job is registered again, or its cluster is replaced. It counts seconds, and so grows faster than Last.
	Epoch int
	// Last is the number of the last request that was claimed in this epoch, or 0.
	Last int
}

// Next returns the only number that can be claimed now.
func (r Requests) Next() int { return max(r.Epoch, r.Last) + 1 }

// Requests returns the numbers of the job's requests. claimsFrom is as in Planner.Plan.
func (r *Record) Requests(claimsFrom int64) Requests {
	requests := Requests{Epoch: int(max(max(r.registeredAt, claimsFrom)-lossEpoch, 0) / 1000 & math.MaxInt32)}
	if last := int(r.Requested.Tick & math.MaxInt32); last > requests.Epoch {
		requests.Last = last
	}
	return requests
}

// The reasons why an operator cannot make up a run.
var (
	errNotPlanned    = errors.New("the job's schedule does not plan this time")
	errOtherSchedule = errors.New("the processes have different schedules for this job: try again after the update")
	errSucceeded     = errors.New("the run of this time has succeeded")
	errStillDue      = errors.New("the job may still make this run by itself")
)

// CheckMakeUp returns an error unless the schedule has given up the run of a planned time.
// The other arguments are those of Plan, under the job's lock, and its result.
func (p *Planner) CheckMakeUp(planned int64, r *Record, plan *Plan, claimsFrom int64) error {
	// No plan claims a run up to the last claim. A run from before the registration or the cluster's start is given up too.
	closedUntil := max(r.last(), claimsFrom-1)
	if !r.isRegisteredAhead() {
		closedUntil = max(closedUntil, r.Registration.Since)
	}
	switch {
	case !p.HasOwnSchedule(r):
		return errOtherSchedule
	case !p.Schedule.plans(planned):
		return errNotPlanned
	case planned == r.Succeeded.Tick:
		return errSucceeded
	case planned > closedUntil, planned == plan.Attempt.Run:
		return errStillDue
	}
	return nil
}

// UnclaimedAttempt returns the attempt to claim before a run is made up, or zero if a claim has closed that run already.
// A process that is older than the registration could otherwise still make the run, or offer it again.
func (r *Record) UnclaimedAttempt(planned int64) Attempt {
	if planned <= r.last() {
		return Attempt{}
	}
	return r.firstAttempt(planned)
}

// Previous returns the last planned time before t, or 0.
func (s *Schedule) Previous(t int64) int64 {
	probe := *s // an invalid answer about the past must not end the job
	return probe.latest(t-lookback, t-1)
}

// Unplanned returns t, or the next millisecond if the schedule plans t. A job may take the time of a run for its identity.
func (s *Schedule) Unplanned(t int64) int64 {
	if s.plans(t) {
		return t + 1
	}
	return t
}

// Upcoming returns up to count planned times after t.
func (s *Schedule) Upcoming(t int64, count int) (times []int64) {
	probe := *s // an invalid answer about the future must not end the job today
	for t = probe.Next(t); t != 0 && len(times) < count; t = probe.Next(t) {
		times = append(times, t)
	}
	return times
}
