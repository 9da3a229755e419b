package election

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// clockCheckInterval bounds how late a run is after the wall clock was set or the machine suspended, which timers ignore.
const clockCheckInterval = time.Minute

var errAbandoned = errors.New("it was claimed, and its process died or lost the lock before it recorded an outcome")

// A jobRunner holds the state of one call of Cron.
type jobRunner struct {
	node    *quorumlock.Node
	env     *proc.Env
	name    string
	job     func(context.Context, time.Time, fencing.Token) error
	log     *slog.Logger
	planner cron.Planner

	began       time.Duration // by the lease clock
	lastFailure int64         // the last run that this process has reported as failed
}

// loop takes the job's lock whenever something is to do. So it also queues behind another process's run, and learns of its end.
func (r *jobRunner) loop(ctx context.Context) error {
	schedule := r.planner.Schedule
	r.began = r.env.LeaseClock()
	due := cron.Time(schedule.Next(r.now()))
	r.updateStats(func(s *quorumlock.JobStats) { s.Due = due })
	if err := impl(r.node).AwaitClockLead(ctx); err != nil {
		return err
	}
	for {
		var next int64
		err := r.retry(ctx, func() error {
			for {
				next = schedule.Next(r.now()) // before the plan, so that no run falls between the two
				if plan, err := r.plan(ctx); err != nil || plan == (cron.Plan{}) {
					return err
				}
				if err := r.withLock(ctx); err != nil {
					return err
				}
			}
		})
		if err != nil || next == 0 {
			return err
		}
		if err := r.sleepUntil(ctx, next); err != nil {
			return err
		}
	}
}

// now returns the wall clock time, unless most other clocks are known to be behind it.
func (r *jobRunner) now() int64 {
	return r.env.Clock.Now().Add(-max(impl(r.node).ClockLead(), 0)).UnixMilli()
}

// plan reads the job's record, which writes no log entry.
func (r *jobRunner) plan(ctx context.Context) (cron.Plan, error) {
	n := impl(r.node)
	registers, mayBeRestored, err := n.JobRegisters(ctx, r.name)
	if err != nil {
		return cron.Plan{}, err
	}
	now := r.now()
	if start := now - (r.env.LeaseClock() - r.began).Milliseconds(); cron.Time(start).Sub(cron.Time(r.planner.Start)).Abs() > clockCheckInterval {
		r.planner.Start = start // at first, and after the clock was set
	}
	record := cron.RecordOf(r.name, registers, now-min(n.ClockLead(), 0).Milliseconds())
	record.MayBeRestored = mayBeRestored
	if missed, isBlocked := r.planner.Blocked(&record, now); isBlocked {
		r.reportMiss(cron.Miss{Runs: missed, Cause: &quorumlock.TickError{Job: r.name, Planned: cron.Time(missed.Last), Now: cron.Time(now), Last: record.Latest()}})
		return cron.Plan{}, r.planner.Schedule.Err()
	}
	r.reportMiss(r.planner.Unrecorded(&record))
	from, _ := n.ClaimsFrom()
	plan, due := r.planner.Plan(&record, now, max(from.UnixMilli(), 0))
	r.updateStats(func(s *quorumlock.JobStats) {
		s.Due, s.LastSuccess = cron.Time(due), cmp.Or(record.Succeeded.ClaimedAt, s.LastSuccess)
	})
	return plan, r.planner.Schedule.Err()
}

// withLock makes at most one attempt, so that a retry goes to the next process in the queue.
func (r *jobRunner) withLock(ctx context.Context) error {
	hold, err := r.node.Acquire(ctx, r.name+cron.LockSuffix)
	if err != nil {
		return err
	}
	holdCtx, cancel := hold.Context(ctx)
	defer cancel()
	plan, err := r.prepare(holdCtx)
	if err == nil && plan.Backoff > 0 { // under the lock, so that the others wait too
		if err = r.sleep(holdCtx, plan.Backoff); err == nil {
			plan, err = r.prepare(holdCtx)
		}
	}
	var mark string // of the attempt's outcome
	defer func() {
		detached, stop := r.detach(ctx)
		defer stop()
		if mark != "" {
			if err := r.raise(detached, mark, plan.Run); err != nil {
				r.log.Warn("the outcome of a run was not recorded", "planned", cron.Time(plan.Run), "err", err)
			}
		}
		_ = hold.Release(detached) // it continues in the background
	}()
	if err == nil {
		var won bool
		if won, err = r.claim(ctx, hold, &plan); won {
			mark = r.attempt(holdCtx, hold, &plan)
		}
	}
	if err != nil {
		return cmp.Or(hold.Err(), err)
	}
	return nil
}

// prepare carries out a plan up to its backoff. Each report precedes the write that hides its cause from other processes.
func (r *jobRunner) prepare(ctx context.Context) (cron.Plan, error) {
	plan, err := r.plan(ctx)
	if err != nil {
		return plan, err
	}
	if plan.Abandoned != 0 && plan.Abandoned != r.lastFailure {
		r.reportFailure(plan.Abandoned, errAbandoned)
	}
	r.reportMiss(plan.Unexpected)
	r.reportMiss(plan.Missed)
	switch {
	case plan.Adopted != 0:
		err = r.raise(ctx, cron.SucceededMark, plan.Adopted)
	case plan.Abandoned != 0:
		err = r.raise(ctx, cron.FailedMark, plan.Abandoned)
	}
	if err != nil || plan.Registration == (cron.Registration{}) {
		return plan, err
	}
	if plan.IsChanged {
		r.log.Warn("the job's schedule has changed, or differs between processes")
	}
	if err := r.raise(ctx, cron.ScheduleMark, plan.Registration.Tick()); err != nil {
		return plan, err
	}
	r.planner.Registered(plan.Registration)
	return plan, nil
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
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unregister := context.AfterFunc(ctx, func() {
		defer cancel()
		withQuorum, stop := impl(r.node).WithQuorum(detached)
		defer stop()
		_ = sleep(withQuorum, releaseTimeout)
	})
	return detached, func() {
		unregister()
		cancel()
	}
}

// sleepUntil waits for a planned time, and a jitter without which the process with the fastest clock would get all runs.
func (r *jobRunner) sleepUntil(ctx context.Context, planned int64) error {
	for now := r.now(); now < planned; now = r.now() {
		planned = min(planned, r.planner.Schedule.Next(now)) // the clock may have been set back
		if err := r.sleep(ctx, min(cron.Time(planned).Sub(cron.Time(now)), clockCheckInterval)); err != nil {
			return err
		}
	}
	unit := r.planner.Schedule.Unit(planned)
	return r.sleep(ctx, r.env.Jitter.Around(unit)-unit/2)
}

// sleep returns an error as soon as ctx ends or the node stops.
func (r *jobRunner) sleep(ctx context.Context, d time.Duration) error {
	if !r.env.Sleep(d, ctx.Done()) {
		return impl(r.node).SessionManager().Err()
	}
	return ctx.Err()
}
