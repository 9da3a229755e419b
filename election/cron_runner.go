package election

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
)

// clockCheckInterval bounds how late a run is after the wall clock was set or the machine suspended, which timers ignore.
const clockCheckInterval = time.Minute

var errAbandoned = errors.New("it was claimed, and its process died or lost the lock before it recorded an outcome")

// A jobRunner holds the state of one call of Cron.
type jobRunner struct {
	node     *quorumlock.Node
	env      *proc.Env
	name     string
	job      func(context.Context, time.Time, fencing.Token) error
	log      *slog.Logger
	planner  cron.Planner
	drain    time.Duration
	queue    *jobQueue
	requests *jobRequests
	history  *jobHistory

	lastRecord  cron.Record   // as the last plan has read it
	began       time.Duration // by the lease clock
	lastFailure cron.Attempt  // the last attempt that this process has reported as failed
	pendingRun  int64         // the run that was due or in progress at the last read of the record
	lastRepeat  int64         // the last run that it has reported as a possible repeat
	losses      jobLosses
	unstored    map[string]unstoredMark // by suffix: the marks that the cluster has refused to store

	stale       staleWarning
	lastSuccess time.Time // of any process, at the last read of the record
}

// loop does the job's work after each planned time.
func (r *jobRunner) loop(ctx context.Context) error {
	schedule := r.planner.Schedule
	r.began = r.env.LeaseClock()
	due := cron.Time(schedule.Next(r.now()))
	r.updateStats(func(s *quorumlock.JobStats) { s.Due = due })
	if err := door.Core(r.node).AwaitClockLead(ctx); err != nil {
		return err
	}
	if r.planner.AtLeastOnce {
		// A handover goes by the age of sessions. One that opens at its first use would make an old process look new.
		door.Core(r.node).SessionManager().PublishOwner()
	}
	for {
		var next int64
		err := r.retry(ctx, func() (err error) {
			next, err = r.workUntilIdle(ctx)
			return err
		})
		if errors.Is(err, quorumlock.ErrTooManyJobs) && r.planner.WasRegistered() {
			// The job's record was forgotten or lost. An error would end Cron in every process at once.
			r.log.Error("the job cannot run until the table of jobs has room", "err", err)
			r.requests.dropUpTo(math.MaxInt)
			err = nil
		}
		if err != nil || next == 0 {
			return err
		}
		if err := r.sleepUntil(ctx, next); err != nil {
			return err
		}
	}
}

// workUntilIdle takes the job's lock while something is to do, unless enough other processes wait for it. So it also lasts
// until the end of another process's run. It returns the next planned time.
func (r *jobRunner) workUntilIdle(ctx context.Context) (next int64, err error) {
	r.queue.reset()
	for {
		next = r.planner.Schedule.Next(r.now()) // before the plan, so that no run falls between the two
		r.requests.showSchedule(r.planner.Schedule, r.now())
		plan, err := r.plan(ctx, 0 /* asOf */)
		if err != nil {
			return next, err
		}
		needsLock := r.losses.hasNews() || r.requests.isPending()
		if isIdle := plan == (cron.Plan{}) && !needsLock; isIdle {
			r.history.copy(ctx)
			return next, nil
		}
		if needsLock || r.queue.shouldJoin(ctx, &plan) {
			err = r.withLock(ctx)
			r.queue.recordTurn()
		} else {
			err = r.sleepAtMostUntil(ctx, r.env.Jitter.Around(r.queue.decline()), next)
		}
		if err != nil {
			return next, err
		}
	}
}

func (r *jobRunner) now() int64 { return door.Jobs(r.node).Clock() }

func (r *jobRunner) readRecord(ctx context.Context) (cron.Record, error) {
	registers, err := door.Jobs(r.node).RegistersOf(ctx, r.name)
	if err != nil {
		return r.lastRecord, err
	}
	agreed := r.now() - min(door.Core(r.node).ClockLead(), 0).Milliseconds()
	return cron.RecordOf(r.name, r.withUnstored(registers), agreed), nil
}

// plan reads the job's record, which writes no log entry. asOf, unless it is 0, is a past time whose due run to plan.
func (r *jobRunner) plan(ctx context.Context, asOf int64) (cron.Plan, error) {
	record, err := r.readRecord(ctx)
	if err != nil {
		return cron.Plan{}, err
	}
	now := r.now()
	if start := now - (r.env.LeaseClock() - r.began).Milliseconds(); cron.Time(start).Sub(cron.Time(r.planner.Start)).Abs() > clockCheckInterval {
		r.planner.Start = start // at first, and after the clock was set
	}
	r.lastRecord = record
	r.requests.dropUpTo(r.history.requestNumbers().Next() - 1)
	r.showLosses(&record)
	if succeeded := record.Succeeded.ClaimedAt; !succeeded.Equal(r.lastSuccess) {
		r.lastSuccess = succeeded
		r.stale.clear() // this process may not get a run of its own for long
	}
	if missed, isBlocked := r.planner.Blocked(&record, now); isBlocked {
		// Every process finds these runs itself.
		r.reportMissLocally(cron.Miss{Runs: missed, Cause: &quorumlock.TickError{Job: r.name, Planned: cron.Time(missed.Last), Now: cron.Time(now), Last: record.Latest()}})
		return cron.Plan{}, r.planner.Schedule.Err()
	}
	r.reportMiss(r.planner.Unrecorded(&record))
	plan, due := r.planner.Plan(&record, min(cmp.Or(asOf, now), now), door.Jobs(r.node).ClaimsFrom())
	r.updateStats(func(s *quorumlock.JobStats) {
		s.Due, s.LastSuccess = cron.Time(due), cmp.Or(record.Succeeded.ClaimedAt, s.LastSuccess)
	})
	r.reportFinalFailure(&record, &plan)
	return plan, r.planner.Schedule.Err()
}

// withLock makes at most one attempt, so that a retry goes to the next process in the queue. An operator's request follows
// that attempt.
func (r *jobRunner) withLock(ctx context.Context) error {
	hold, err := r.acquire(ctx)
	if err != nil {
		return err
	}
	t := new(turn)
	t.setHold(ctx, hold)
	defer r.finish(ctx, t)

	plan, err := r.awaitTurn(t)
	if err == nil {
		err = r.attempt(ctx, t, &plan)
	}
	if err == nil && r.requests.isPending() {
		err = r.serveRequest(ctx, t)
	}
	// A loss explains the error. But a hold that continueTurn has handed over has ErrNotHeld, which would end Cron.
	if ended := t.hold.Err(); err != nil && errors.Is(ended, quorumlock.ErrLost) {
		return ended
	}
	return err
}

// awaitTurn returns a plan whose delays have passed. It waits under the job's lock, so that the other processes wait too.
// An operator's request ends the wait, and the plan is then empty.
func (r *jobRunner) awaitTurn(t *turn) (cron.Plan, error) {
	ctx := t.held
	var hasWarned, hasBackedOff bool
	for {
		plan, err := r.prepare(t, 0 /* asOf */)
		mustWait := plan.NotBefore != 0 || plan.Backoff > 0 && !hasBackedOff
		if err == nil {
			r.history.save(ctx, t.hold)
		}
		switch {
		case err != nil:
		case !mustWait:
			return plan, nil
		case r.requests.isPending():
			return cron.Plan{}, nil
		case plan.NotBefore != 0:
			until := cron.Time(plan.NotBefore)
			if !hasWarned {
				hasWarned = true
				r.log.Warn("the job is delayed, because processes keep dying while they run it. Once that is fixed, `quorumlock jobs forget` ends the delay", "until", until)
			}
			// Planning again also notices ForgetJob, with which an operator ends the delay.
			err = r.idle(ctx, min(until.Sub(cron.Time(r.now())), clockCheckInterval))
		default:
			err = r.idle(ctx, plan.Backoff)
			hasBackedOff = !r.requests.isPending()
		}
		if err != nil {
			return plan, err
		}
	}
}

// prepare carries out a plan up to its delays. Each report precedes the write that hides its cause from other processes.
func (r *jobRunner) prepare(t *turn, asOf int64) (cron.Plan, error) {
	ctx := t.held
	plan, err := r.plan(ctx, asOf)
	if err != nil {
		return plan, err
	}
	if abandoned := plan.Abandoned; abandoned.Run != 0 {
		if err := r.shareLosses(ctx); err != nil {
			return plan, err
		}
		if err := r.endAbandoned(t, abandoned); err != nil {
			return plan, err
		}
		return r.prepare(t, asOf)
	}
	r.reportMissUnderLock(plan.Unexpected)
	r.reportMissUnderLock(plan.Missed)
	err = r.shareLosses(ctx)
	if err == nil && plan.Adopted != 0 {
		err = r.record(ctx, cronmark.Succeeded, plan.Adopted)
	}
	if err == nil && plan.Registration != (cron.Registration{}) {
		err = r.register(ctx, &plan)
	}
	if err == nil && plan.Upcoming != (cron.Registration{}) {
		err = r.record(ctx, cronmark.Upcoming, plan.Upcoming.Tick())
	}
	if hasRegistered := plan.Registration != (cron.Registration{}); err == nil && hasRegistered {
		r.lastRecord, err = r.readRecord(ctx) // the history needs the new epoch
	}
	if err == nil && plan.TooLate.Run != 0 {
		err = r.record(ctx, cronmark.Attempt, plan.TooLate.Tick())
	}
	return plan, err
}

// endAbandoned records the end of an attempt whose process has left no outcome.
func (r *jobRunner) endAbandoned(t *turn, a cron.Attempt) error {
	if isReported := a.Run == r.lastFailure.Run && a.Number == r.lastFailure.Number; !isReported {
		cause := errAbandoned
		if a.State == cron.Failed {
			cause = errInterrupted
		}
		r.reportFailure(a, cause)
	}
	r.history.save(t.held, t.hold) // or it would seem to lack the attempt that the record gets next
	return r.recordFailure(t.held, a, cron.Died)
}

// retry calls f until it returns an error that is not retryable, or nil.
func (r *jobRunner) retry(ctx context.Context, f func() error) error {
	delays := backoff.Exponential{Min: minBackoff, Max: defaultMaxBackoff}
	for logged := false; ; {
		err := f()
		if !quorumlock.Retryable(err) {
			return err
		}
		d := delays.Next()
		if d == delays.Max && !logged {
			logged = true
			r.log.Warn("the job waits for the cluster", "err", err)
		}
		if err := r.sleep(ctx, r.env.Jitter.Around(d)); err != nil {
			return err
		}
	}
}

// detach returns a context that outlasts ctx by releaseTimeout, or until the quorum is known to be lost.
func (r *jobRunner) detach(ctx context.Context) (detached context.Context, stop func()) {
	return outlast(ctx, func(extended context.Context) {
		withQuorum, stop := door.Core(r.node).WithQuorum(extended)
		defer stop()
		_ = sleep(withQuorum, releaseTimeout)
	})
}

// detachUnder is like detach, but the context also ends with the hold.
func (r *jobRunner) detachUnder(ctx context.Context, hold *quorumlock.Hold) (held context.Context, stop func()) {
	detached, stopDetached := r.detach(ctx)
	held, cancel := hold.Context(detached)
	return held, func() {
		cancel()
		stopDetached()
	}
}

// outlast returns a context that ends later than ctx. When ctx ends, it calls wait, and the new context ends when wait returns.
func outlast(ctx context.Context, wait func(extended context.Context)) (extended context.Context, stop func()) {
	extended, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	unregister := context.AfterFunc(ctx, func() {
		wait(extended)
		cancel(context.Cause(ctx))
	})
	return extended, func() {
		unregister()
		cancel(nil)
	}
}

// sleepUntil waits for a planned time, and a jitter without which the process with the fastest clock would get all runs.
// An operator's request ends the wait.
func (r *jobRunner) sleepUntil(ctx context.Context, planned int64) error {
	for now := r.now(); now < planned; now = r.now() {
		planned = min(planned, r.planner.Schedule.Next(now)) // the clock may have been set back
		if err := r.idle(ctx, min(cron.Time(planned).Sub(cron.Time(now)), clockCheckInterval)); err != nil || r.requests.isPending() {
			return err
		}
	}
	unit := r.planner.Schedule.Unit(planned)
	if deadline := r.planner.Deadline; deadline > 0 {
		unit = min(unit, deadline/10)
	}
	return r.sleep(ctx, r.env.Jitter.Around(unit)-unit/2)
}

// sleepAtMostUntil waits for d, or for the next planned time if there is one before then.
func (r *jobRunner) sleepAtMostUntil(ctx context.Context, d time.Duration, next int64) error {
	if next != 0 && next-r.now() < d.Milliseconds() {
		return r.sleepUntil(ctx, next)
	}
	return r.idle(ctx, d)
}

// idle is like sleep, but an operator's request ends it.
func (r *jobRunner) idle(ctx context.Context, d time.Duration) error {
	return r.sleepUnless(ctx, d, r.requests.arrived())
}

// sleep returns an error as soon as ctx ends or the node stops.
func (r *jobRunner) sleep(ctx context.Context, d time.Duration) error {
	return r.sleepUnless(ctx, d, nil)
}

func (r *jobRunner) sleepUnless(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	if !r.env.Sleep(d, ctx.Done(), wake) {
		return door.Core(r.node).SessionManager().Err()
	}
	return ctx.Err()
}
