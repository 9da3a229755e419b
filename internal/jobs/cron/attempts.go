package cron

import "math"

// An AttemptState says how far an attempt has come. Clusters store these numbers. A higher state replaces a lower one, so
// a process that was only cut off can correct the report of its death.
type AttemptState int

// The states of an attempt. A successful attempt stays Begun, since cronmark.Succeeded records its end.
const (
	Begun  AttemptState = 0
	Died   AttemptState = 1 // the next holder of the lock found no outcome
	Failed AttemptState = 2 // the process recorded a failure itself, or its shutdown

	// Requested is the state of an attempt that an operator has asked for. No outcome replaces it, so its run gets no retry.
	Requested AttemptState = 3
)

// An Attempt is one call of a job's function. cronmark.Attempt holds the latest, unless that is a first attempt that has not failed.
type Attempt struct {
	Run    int64
	Number int // from 1 in each run; 0 means that the run was skipped
	State  AttemptState
	Deaths int // since the job's last success, in any run
}

// The positions of the fields in a tick. Deaths is at position 0.
const (
	stateShift  = 3
	numberShift = 5
	runShift    = 20

	maxDeaths = 1<<stateShift - 1
	maxState  = 1<<(numberShift-stateShift) - 1
)

// MaxAttempts is the highest number of an attempt that can be stored.
const MaxAttempts = 1<<(runShift-numberShift) - 1

// Tick encodes a so that a later attempt or state is larger. It is negative, so that no release takes it for a time in the future.
func (a Attempt) Tick() int64 {
	return math.MinInt64 | a.Run<<runShift | int64(a.Number)<<numberShift | int64(a.State)<<stateShift | int64(a.Deaths)
}

func parseAttempt(tick int64) Attempt {
	return Attempt{
		Run:    tick & math.MaxInt64 >> runShift,
		Number: int(tick >> numberShift & MaxAttempts),
		State:  AttemptState(tick >> stateShift & maxState),
		Deaths: int(tick & maxDeaths),
	}
}

// Ended returns the attempt with its outcome, unless it already has one.
func (a Attempt) Ended(state AttemptState) Attempt {
	if a.State != Begun {
		return a
	}
	a.State = state
	if state == Died {
		a.Deaths = min(a.Deaths+1, maxDeaths)
	}
	return a
}

// attemptOf returns the latest attempt of a claimed run. The other registers imply the first attempt.
func (r *Record) attemptOf(run int64) Attempt {
	isClaimed := r.Claimed.Tick == run && !r.Claimed.Skipped
	if r.Attempt.Run == run && (r.Attempt.Number > 0 || !isClaimed) {
		return r.Attempt
	}
	switch {
	case r.Failed.Tick == run:
		return r.firstAttempt(run).Ended(Failed)
	case isClaimed:
		return r.firstAttempt(run)
	}
	return r.noAttempt(run)
}

func (r *Record) firstAttempt(run int64) Attempt {
	return Attempt{Run: run, Number: 1, State: Begun, Deaths: r.deaths()}
}

func (r *Record) noAttempt(run int64) Attempt {
	return Attempt{Run: run, State: Failed, Deaths: r.deaths()}
}

// deaths outlasts a run, or else each run of a frequent job would get a quick retry that kills a second process.
func (r *Record) deaths() int {
	if r.Attempt.Run <= r.Succeeded.Tick {
		return 0
	}
	return r.Attempt.Deaths
}
