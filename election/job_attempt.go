package election

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
)

// claim reports whether to make the plan's attempt. A claim that was sent outlasts ctx, or a shutdown would lose its run.
func (r *jobRunner) claim(ctx context.Context, hold *quorumlock.Hold, plan *cron.Plan) (won bool, err error) {
	if err := ctx.Err(); err != nil || plan.Claim == 0 {
		return err == nil && plan.Run != 0, err
	}
	detached, stop := r.detach(ctx)
	defer stop()
	detached, cancel := hold.Context(detached)
	defer cancel()
	if r.planner.AtLeastOnce {
		return r.node.ClaimTick(detached, r.name, plan.Claim)
	}
	won, _, err = impl(r.node).ClaimRun(detached, r.name, cron.Time(plan.Claim))
	if errors.Is(err, node.ErrSkipped) {
		if plan.Run != 0 { // the cluster was replaced after the plan
			r.reportMiss(cron.Miss{Runs: cron.Runs{First: plan.Run, Last: plan.Run, Count: 1}, Cause: err})
		}
		return false, nil
	}
	return won, err
}

// attempt calls the job, and returns the mark of its outcome.
func (r *jobRunner) attempt(ctx context.Context, hold *quorumlock.Hold, plan *cron.Plan) (mark string) {
	planned, next := cron.Time(plan.Run), cron.Time(r.planner.Schedule.Next(plan.Run))
	r.planner.Settle(plan.Run)
	r.updateStats(func(s *quorumlock.JobStats) {
		if plan.Claim != 0 && s.Due.Equal(planned) { // a long run is not overdue
			s.Due = next
		}
	})
	err := hold.Err()
	if err == nil {
		r.log.Debug("run began", "planned", planned, "token", hold.Token())
		if !next.IsZero() {
			defer r.env.Clock.AfterFunc(next.Sub(planned), func() {
				r.log.Warn("a run takes longer than its interval, and blocks the next", "planned", planned)
			}).Stop()
		}
		began := r.env.LeaseClock()
		err = errors.Join(r.call(ctx, planned, hold.Token()), hold.Err())
		if err != nil && ctx.Err() != nil && hold.Err() == nil {
			err = fmt.Errorf("the ctx of Cron ended, as in a shutdown: %w", err)
		}
		r.updateStats(func(s *quorumlock.JobStats) { s.LastDuration = r.env.LeaseClock() - began })
	}
	if err != nil {
		r.reportFailure(plan.Run, err)
		return cron.FailedMark
	}
	return cron.SucceededMark
}

// call recovers from a panic, which would otherwise end one process after the other.
func (r *jobRunner) call(ctx context.Context, planned time.Time, token fencing.Token) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return r.job(ctx, planned, token)
}
