package election

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/work"
)

// This file makes the runs that an operator requests. docs/design/elections-and-jobs.md, "A requested run", has the argument.

var (
	errGivesWay  = errors.New("it was canceled, because a scheduled run would otherwise have missed its StartingDeadline")
	errNotMissed = errors.New("this time is not among the job's missed runs, or has been made up")
)

// serveRequest makes the pending run, and then the scheduled runs that have fallen due meanwhile.
func (r *jobRunner) serveRequest(ctx context.Context, t *turn) error {
	if ok, err := r.continueTurn(ctx, t); !ok {
		return err
	}
	began := r.now()
	plan, err := r.plan(t.held, began)
	request := r.requests.next()
	if err != nil || request == nil {
		return err
	}
	if request.Number != r.history.requestNumbers().Next() {
		r.requests.dropUpTo(request.Number)
		return nil
	}
	run := newRequestedRun(r, t, request, began)
	if waiting := cmp.Or(plan.Attempt.Run, r.planner.Schedule.Next(began)); waiting != 0 && r.planner.Deadline > 0 {
		run.givesWayAt = (max(began, waiting) + waiting + r.planner.Deadline.Milliseconds()) / 2 // the job has the other half to return
	}
	if err := run.claimAndRun(ctx, &plan); err != nil {
		return err
	}
	return r.catchUp(ctx, t, began)
}

// catchUp makes each scheduled run that has fallen due since a requested run began, and a retry that has waited. A plan for the
// present would skip all but the latest.
// It goes on with those that fall due meanwhile, unless the job is too slow to ever catch up.
func (r *jobRunner) catchUp(ctx context.Context, t *turn, began int64) error {
	ended := r.now()
	var lastLag int64
	for asOf := began; asOf != 0; asOf = r.planner.Schedule.Next(asOf) {
		lag := r.now() - asOf
		if lag < 0 || asOf > ended && lag >= lastLag {
			break
		}
		lastLag = lag
		if ok, err := r.continueTurn(ctx, t); !ok {
			return err
		}
		plan, err := r.prepare(t, asOf)
		if err == nil && plan.Attempt.Run != 0 && plan.NotBefore == 0 {
			err = r.attempt(ctx, t, &plan)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// A requestedRun is one request, in the process that holds the job's lock.
type requestedRun struct {
	work.RequestedRun
	runner     *jobRunner
	turn       *turn
	log        *slog.Logger
	givesWayAt int64        // when it is canceled for a scheduled run, or 0
	missed     work.Runs    // as the history has offered it
	attempt    cron.Attempt // zero, unless the request has claimed its planned time
}

func newRequestedRun(r *jobRunner, t *turn, request *runRequest, now int64) *requestedRun {
	planned := cmp.Or(request.Planned, r.planner.Schedule.Unplanned(now))
	return &requestedRun{
		Number: request.Number, Outcome: work.Running, MakesUp: request.Planned != 0, Planned: planned,
		By: request.by, Owner: r.owner(), Token: uint64(t.hold.Token()), At: now,

		runner: r, turn: t,
		log: r.log.With("planned", cron.Time(planned), "by", request.by, "reason", request.Reason),
	}
}

// claimAndRun claims the request, and calls the job unless it must refuse. The job's own error is only reported.
func (q *requestedRun) claimAndRun(ctx context.Context, plan *cron.Plan) error {
	r, t := q.runner, q.turn
	t.guard = newShutdownGuard()
	if err := t.guard.begin(ctx, r, t.hold); err != nil {
		return err
	}
	refusal := q.check(plan)
	if err := context.Cause(t.held); err != nil { // the check may have lacked the history
		return err
	}
	if won, err := q.claim(ctx); !won {
		return err
	}
	if refusal == nil && q.MakesUp {
		refusal = q.claimPlannedTime(ctx)
	}
	if refusal != nil {
		q.log.Warn("requested run refused", "err", refusal)
		q.Outcome, q.Error, q.Token = work.Refused, refusal.Error(), 0
		q.save(ctx)
		return nil
	}
	if q.MakesUp {
		r.history.change(func(h *work.History) { r.removeMissed(h, q.Planned) })
	}
	q.save(ctx)
	q.log.Warn("requested run began", "token", t.hold.Token())
	q.report(q.call(ctx))
	q.save(ctx)
	if ctx.Err() != nil {
		detached, stop := r.detach(ctx)
		defer stop()
		r.history.awaitCopy(detached)
	}
	return nil
}

// check returns why a missed run cannot be made up, or nil.
func (q *requestedRun) check(plan *cron.Plan) error {
	if !q.MakesUp {
		return nil
	}
	r := q.runner
	if err := r.planner.CheckMakeUp(q.Planned, &r.lastRecord, plan, door.Jobs(r.node).ClaimsFrom()); err != nil {
		return err
	}
	history := r.history.read(q.turn.held)
	var isMissed bool
	if q.missed, isMissed = history.FindMissed(q.Planned); !isMissed {
		return errNotMissed
	}
	return nil
}

// claim is like that of a scheduled run.
func (q *requestedRun) claim(ctx context.Context) (won bool, err error) {
	r := q.runner
	defer r.requests.dropUpTo(q.Number)
	won, err = q.claimTick(ctx, r.name+cronmark.Request, cron.RequestTick(q.Number))
	if errors.Is(err, quorumlock.ErrDenied) || errors.Is(err, quorumlock.ErrTooManyJobs) { // an error would end Cron
		q.log.Error("cannot claim a requested run", "err", err)
		return false, nil
	}
	return won, err
}

// claimPlannedTime claims a missed run that follows the job's last claim. The record then treats it as a scheduled run that
// gets no retry.
func (q *requestedRun) claimPlannedTime(ctx context.Context) error {
	r := q.runner
	attempt := r.lastRecord.UnclaimedAttempt(q.Planned)
	if attempt.Run == 0 {
		return nil
	}
	won, err := q.claimTick(ctx, r.name, attempt.Run)
	if !won {
		return cmp.Or(err, errNotMissed)
	}
	q.attempt = attempt
	detached, stop := r.detachUnder(ctx, q.turn.hold)
	defer stop()
	return r.recordAttemptState(detached, attempt, cron.Requested)
}

func (q *requestedRun) claimTick(ctx context.Context, register string, tick int64) (won bool, err error) {
	detached, stop := q.runner.detachUnder(ctx, q.turn.hold)
	defer stop()
	return q.runner.node.ClaimTick(detached, register, tick)
}

func (q *requestedRun) call(ctx context.Context) error {
	r, planned := q.runner, cron.Time(q.Planned)
	draining, stop := r.withDrain(ctx, planned)
	defer stop()
	limited, cancel := context.WithCancelCause(draining)
	defer cancel(nil)
	if q.givesWayAt != 0 {
		left := time.Duration(q.givesWayAt-r.now()) * time.Millisecond
		defer r.env.Clock.AfterFunc(left, func() { cancel(errGivesWay) }).Stop()
	}
	q.turn.isSpent = true
	return q.turn.guard.during(limited, q.attempt, func() error { return r.callUnderLock(limited, q.turn.hold, planned) })
}

// report takes in the result of the job. A missed run that has failed again stays on offer.
func (q *requestedRun) report(err error) {
	r := q.runner
	q.At = r.now()
	q.turn.result = outcome{Attempt: q.attempt, succeeded: err == nil}
	if isClaimed := q.attempt.Run != 0; isClaimed && err != nil {
		r.reportFailure(q.attempt, err)
	}
	if err != nil {
		q.log.Error("requested run failed", "err", err)
		q.Outcome, q.Error = work.Failed, shortText(err)
		if mayHaveRun(err) {
			q.Outcome = work.Unknown
		}
	} else {
		q.log.Info("requested run succeeded")
		q.Outcome = work.Succeeded
	}
	r.history.change(func(h *work.History) {
		if err == nil {
			h.SucceededAt = q.At
		}
		switch {
		case !q.MakesUp:
		case err == nil:
			r.markMadeUp(h, q.Planned)
		default:
			r.offer(h, work.Runs{First: q.Planned, Last: q.Planned, MayHaveRun: q.missed.MayHaveRun || mayHaveRun(err)})
		}
	})
}

// save publishes the state of the run. The first call must read the history as of the request before, which it then follows.
func (q *requestedRun) save(ctx context.Context) {
	r := q.runner
	detached, stop := r.detach(ctx)
	defer stop()
	r.history.change(func(h *work.History) { h.Request = q.RequestedRun })
	r.history.save(detached, q.turn.hold)
	r.lastRecord.Requested.Tick = cron.RequestTick(q.Number)
}
