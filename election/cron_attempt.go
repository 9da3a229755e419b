package election

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/work"
)

// An outcome is the result of an attempt. It is zero if no attempt was made.
type outcome struct {
	cron.Attempt
	succeeded bool
}

// attempt claims the plan's attempt, and makes it. The job's own error is only reported.
func (r *jobRunner) attempt(ctx context.Context, t *turn, plan *cron.Plan) error {
	a, hold := plan.Attempt, t.hold
	t.guard = newShutdownGuard()
	if err := t.guard.begin(ctx, r, hold); err != nil {
		return err
	}
	won, err := r.claim(ctx, hold, plan)
	isRetry := plan.Claim == 0
	cannotBeClaimed := errors.Is(err, quorumlock.ErrTooManyJobs) || isRetry && isRefused(cronmark.Attempt, err)
	switch {
	case cannotBeClaimed && a.Run == 0: // the claim was only to show a skipped run
		return nil
	case cannotBeClaimed: // the attempt fails, and the service goes on
	case !won || a.Run == 0:
		return err
	case r.planner.IsTooLate(a.Run, r.now()): // the claim has waited for the cluster, or the process was paused
		err = cron.ErrTooLate
	default:
		draining, stop := r.withDrain(ctx, cron.Time(a.Run))
		defer stop()
		t.isSpent = true
		err = t.guard.during(draining, a, func() error { return r.run(draining, hold, plan) })
	}
	r.planner.Settle(a.Run)
	if err != nil {
		r.reportFailure(a, err)
	} else if isRetry || r.history.offers(a.Run) {
		r.history.change(func(h *work.History) { r.markMadeUp(h, a.Run) })
	}
	t.result = outcome{Attempt: a, succeeded: err == nil}
	return nil
}

// claim reports whether to make the plan's attempt. A claim that was sent outlasts ctx, or a shutdown would lose its run.
func (r *jobRunner) claim(ctx context.Context, hold *quorumlock.Hold, plan *cron.Plan) (won bool, err error) {
	run := plan.Attempt.Run
	if err := ctx.Err(); err != nil || plan.Claim == 0 && run == 0 {
		return false, err
	}
	detached, stop := r.detachUnder(ctx, hold)
	defer stop()
	if plan.Claim == 0 {
		return r.claimRetry(detached, plan.Attempt)
	}
	if r.planner.AtLeastOnce {
		return r.node.ClaimTick(detached, r.name, plan.Claim)
	}
	won, _, err = door.Jobs(r.node).ClaimRun(detached, r.name, cron.Time(plan.Claim))
	if errors.Is(err, jobs.ErrSkipped) {
		if run != 0 { // the cluster was replaced after the plan
			r.reportMissUnderLock(cron.Miss{Runs: cron.Runs{First: run, Last: run, Count: 1}, Cause: err})
		}
		return false, nil
	}
	return won, err
}

// claimRetry records a retry before it begins, so that it counts even if it kills the process.
func (r *jobRunner) claimRetry(ctx context.Context, a cron.Attempt) (won bool, err error) {
	won, err = r.raise(ctx, cronmark.Attempt, a.Tick())
	// Without a limit, retries must go on where they can never be counted.
	isUncountable := errors.Is(err, quorumlock.ErrDenied) || err == nil && a.Number == cron.MaxAttempts
	if isUncountable && r.planner.MaxAttempts == 0 {
		return true, nil
	}
	return won, err
}

// run calls the job for an attempt that was claimed. draining comes from withDrain.
func (r *jobRunner) run(draining context.Context, hold *quorumlock.Hold, plan *cron.Plan) error {
	planned := cron.Time(plan.Attempt.Run)
	next := cron.Time(r.planner.Schedule.Next(plan.Attempt.Run))
	r.updateStats(func(s *quorumlock.JobStats) {
		if plan.Claim != 0 && s.Due.Equal(planned) { // a long run is not overdue
			s.Due = next
		}
	})
	if plan.MayRepeat {
		r.reportRepeat(plan.Attempt.Run)
	}
	r.log.Debug("run began", "planned", planned, "token", hold.Token())
	if !next.IsZero() {
		defer r.env.Clock.AfterFunc(next.Sub(planned), func() {
			r.log.Warn("a run takes longer than its interval, and blocks the next", "planned", planned)
		}).Stop()
	}
	return r.callUnderLock(draining, hold, planned)
}

// callUnderLock calls the job for a scheduled or a requested run.
func (r *jobRunner) callUnderLock(draining context.Context, hold *quorumlock.Hold, planned time.Time) error {
	if err := hold.Err(); err != nil {
		return err
	}
	jobCtx, cancel := hold.Context(draining)
	defer cancel()
	defer door.Core(r.node).TrackFunction(hold, 0 /* the default grace */)()
	began := r.env.LeaseClock()
	err := errors.Join(r.call(jobCtx, planned, hold.Token()), hold.Err())
	r.stale.record(hold.Err(), err)
	r.updateStats(func(s *quorumlock.JobStats) { s.LastDuration = r.env.LeaseClock() - began })
	switch cause := context.Cause(draining); {
	case err == nil || cause == nil || hold.Err() != nil:
		return err
	case cause == errGivesWay:
		return fmt.Errorf("%w: %w", cause, err)
	default:
		return fmt.Errorf("the ctx of Cron ended, as in a shutdown, and the run had %v to finish (see election.Drain): %w", r.drain, err)
	}
}

// withDrain returns a context that outlasts ctx by the time of the option Drain.
func (r *jobRunner) withDrain(ctx context.Context, planned time.Time) (draining context.Context, stop func()) {
	if r.drain == 0 {
		return ctx, func() {}
	}
	return outlast(ctx, func(extended context.Context) {
		r.log.Info("waiting for a run to finish before stopping", "planned", planned, "for", r.drain)
		_ = sleep(extended, r.drain)
	})
}

// call recovers from a panic, which would otherwise end one process after the other.
func (r *jobRunner) call(ctx context.Context, planned time.Time, token fencing.Token) error {
	err := recovering(func() error { return r.job(ctx, planned, token) })
	return withStackInText(err)
}
