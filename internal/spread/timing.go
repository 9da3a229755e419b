package spread

import "time"

// This file has all durations of a spread, except those that a key shares with election.Run, such as its backoff.

// UntilMultiple returns the time from now to the next multiple of an interval on the wall clock, when all members act together.
func UntilMultiple(interval time.Duration, now time.Time) time.Duration {
	return now.Truncate(interval).Add(interval).Sub(now)
}

// Members and the balance.
const (
	// NewFor and RestartedFor are how long a member is New or Restarted, before it is Established. With imbalancePatience,
	// both leave every member time to get its share within a minute.
	NewFor       = 10 * time.Second
	RestartedFor = 30 * time.Second
	// imbalancePatience is how long the established members must have been out of balance before a running key moves. So
	// members that join together get their keys in one step, and the functions of removed keys have time to return.
	imbalancePatience = 20 * time.Second
	// departurePatience is how long no running key moves after a member with keys has left. It is longer than a step of a
	// rolling update, whose remaining steps restore the balance without further moves.
	departurePatience = 30 * time.Second
	// maxImbalance ends that wait, in case members keep leaving.
	maxImbalance = 5 * time.Minute
	// minTerm is how long a member that stays keeps a key, whoever waits for it. A waiter that had meant the former holder
	// withdraws in that time.
	minTerm = 2 * time.Second
	// ReceiverPatience is how long the terms of a stopping member wait for their receivers.
	ReceiverPatience = time.Second
)

// Loads.
const (
	// SampleInterval is how often a member reads the progress of its keys. It does so at multiples of the interval on the wall
	// clock, so that a change which affects all keys appears on all members at once.
	SampleInterval = 10 * time.Second
	// maxMeterInterval bounds an interval of a Meter, so that it forgets a load in the end.
	maxMeterInterval = 10 * time.Minute
	// loadPatience is imbalancePatience for loads. It ends between two samples, when all members have the same reports.
	loadPatience = 25 * time.Second
	// weighInterval is the shortest time between two searches for an imbalance, each of which visits all keys.
	weighInterval = 2 * time.Second
	// moveInterval is how long after a request for a running key no further key moves for its load.
	moveInterval = 2 * time.Second
	// For restAfterMove, a key that has moved for balance moves again only if no other key will do.
	restAfterMove = 10 * time.Minute
)

// Free keys.
const (
	// Members that start together should share the keys at once. So while no member is established, free keys wait until no
	// member has joined for joinPatience. They wait for maxJoinWait at most.
	joinPatience = time.Second
	maxJoinWait  = 5 * time.Second
	// ceilingPatience is how long the ceiling saves keys for a process that does not accept any yet.
	ceilingPatience = 15 * time.Second
	// claimPatience is how long a free key waits for a member that should take it. That member may be dead, or may not list
	// the key.
	claimPatience = 2 * time.Second
	// releasePatience is how long a member has to take a key again after a term, or to report that it accepts no keys.
	releasePatience = time.Second
	// leaderlessAfter is how long no member holds a key before it is reported.
	leaderlessAfter = 5 * time.Second
	// After a refused claim, a member does not request the key again for a while. A lost race needs only the time in which the
	// view catches up. Other refusals, such as by a quota, are likely to last.
	PauseAfterRace    = 250 * time.Millisecond
	PauseAfterRefusal = 10 * time.Second
	// PauseAfterEviction is how long a member leaves a key to the others after an operator has taken it away. They step in by then.
	PauseAfterEviction = 10 * time.Second
)

// Keys that fail.
const (
	// A function that returns nil sooner than ShortestTerm has probably left its work to a goroutine, which no lock protects.
	ShortestTerm = 100 * time.Millisecond
	// In an outage, a key that outlasts its last failed attempt by RecoveryMargin suggests that the outage is over.
	RecoveryMargin = time.Second
	// failingPatience is how long a member's keys must fail, while keys work elsewhere, before it gives them up. At the start
	// and the end of an outage, one member can be a whole backoff ahead of another.
	failingPatience = 45 * time.Second
	// Each probe of a Failing member interrupts a key that works. So the pause before it doubles.
	minProbePause = time.Minute
	maxProbePause = 5 * time.Minute
	// probePatience is how long a probe waits for its key.
	probePatience = 30 * time.Second
	// After forgetFailuresAfter without a failure, a key or a member is treated as if it had never failed.
	forgetFailuresAfter = 10 * time.Minute
)

// The durations of an outage are fractions of the longest backoff, so that they follow the option Retry.
const (
	EarlyRetryDivisor     = 6  // one key retries early every 5 s by default
	RecoveryDivisor       = 3  // a recovery ends the backoffs at most every 10 s
	RecoveryJitterDivisor = 15 // the keys then retry within 2 s
)

// Keys that kill their process.
const (
	// TrialPeriod is how long after its start a key is blamed for the death of its process.
	TrialPeriod = time.Minute
	// StartPeriod is how long after its wait such a key takes all the blame.
	StartPeriod = 5 * time.Second
	// The bounds of the average wait before such a key starts again.
	minWaitAfterDeaths = 30 * time.Second
	maxWaitAfterDeaths = 10 * time.Minute
)

// The list of keys.
const (
	DefaultListInterval = 10 * time.Second
	// MinListTimeout is the least time that a call for the list gets. After timeouts, it gets up to MaxListTimeout. Calls never
	// overlap, so that bounds the wait for a list after an outage.
	MinListTimeout = 10 * time.Second
	MaxListTimeout = 90 * time.Second
	// WarnOfListAfter is how long a call may run before the list counts as failing, unless it has always been slow.
	WarnOfListAfter = 10 * time.Second
	// MaxListRetryDelay bounds the wait after a failed call. A long interval must not leave a new process without keys.
	MaxListRetryDelay = 10 * time.Second
	// AbandonListAfter is how long a stopping spread waits for a call that ignores its context.
	AbandonListAfter = time.Second
)

// Plans and reports.
const (
	// A plan waits for further events, since a stopping or dead member causes many. The wait grows with the cost of a plan.
	MinPlanDelay    = 10 * time.Millisecond
	PlanDelayPerKey = time.Microsecond
	// EventualPlanDelay is the wait after an event that is not urgent.
	EventualPlanDelay = time.Second
	// ReportInterval is the shortest time between two reports with the same state, and between two log lines. Each report is
	// an entry in the cluster's log.
	ReportInterval = time.Second
	// AnswerLifetime is how long a member publishes the state of a key after an operator's page has asked for it.
	AnswerLifetime = 30 * time.Second
)
