package election

import (
	"context"
	"errors"
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
)

// An unstoredMark is a value that the cluster has refused to store.
type unstoredMark struct {
	quorumlock.JobInfo
	isDenied bool // this process lacks the permission; otherwise the table was full
}

// raise raises one of the job's marks to at least tick, and reports whether this call has changed the mark.
func (r *jobRunner) raise(ctx context.Context, mark string, tick int64) (won bool, err error) {
	err = r.retry(ctx, func() (err error) {
		won, err = r.node.ClaimTick(ctx, r.name+mark, tick)
		return err
	})
	return won, err
}

// register stores the plan's registration. Memory cannot stand in for it, since at most once relies on it.
func (r *jobRunner) register(ctx context.Context, plan *cron.Plan) error {
	if plan.IsChanged {
		r.log.Warn("the job's schedule has changed, or differs between processes")
	}
	if _, err := r.raise(ctx, cronmark.Schedule, plan.Registration.Tick()); err != nil {
		return err
	}
	r.planner.Registered(plan.Registration, r.now())
	return nil
}

// record raises a mark, or keeps it in memory if the cluster refuses it. An error would end Cron in every process.
func (r *jobRunner) record(ctx context.Context, mark string, tick int64) error {
	_, err := r.raise(ctx, mark, tick)
	if !isRefused(mark, err) {
		return err
	}
	r.keepInMemory(mark, tick, err)
	return nil
}

// keepInMemory raises a mark for this process alone, after the cluster has refused it with err.
func (r *jobRunner) keepInMemory(mark string, tick int64, err error) {
	known, isKnown := r.unstored[mark]
	if isKnown && known.Tick >= tick { // the backoff counts from the first write
		return
	}
	switch {
	case isKnown:
	case mark == cronmark.Upcoming:
		r.log.Info("the cluster cannot record this job's next planned times, so a time that a deploy adds may run at once", "err", err)
	default:
		r.log.Error("the cluster cannot record how this job's runs end, so other processes take them for failed", "err", err)
	}
	if r.unstored == nil {
		r.unstored = make(map[string]unstoredMark)
	}
	r.unstored[mark] = unstoredMark{
		JobInfo:  quorumlock.JobInfo{Name: r.name + mark, Tick: tick, ClaimedAt: cron.Time(r.now())},
		isDenied: errors.Is(err, quorumlock.ErrDenied),
	}
}

// isRefused reports whether the cluster will not store a mark, although the job may run. Permissions that were written
// for an earlier release may lack the later marks, and a job's name may be too long for an optional mark.
func isRefused(mark string, err error) bool {
	isOptional := cronmark.IsOptional(mark)
	switch {
	case errors.Is(err, quorumlock.ErrDenied):
		return isOptional || mark == cronmark.Attempt
	case errors.Is(err, quorumlock.ErrInvalid):
		return isOptional
	}
	return errors.Is(err, quorumlock.ErrTooManyJobs)
}

// withUnstored adds the marks that only this process knows to the cluster's registers.
func (r *jobRunner) withUnstored(registers []quorumlock.JobInfo) []quorumlock.JobInfo {
	for mark, own := range r.unstored {
		switch i := slices.IndexFunc(registers, func(stored quorumlock.JobInfo) bool { return stored.Name == own.Name }); {
		case i < 0:
			registers = append(registers, own.JobInfo)
		case own.isDenied && registers[i].Tick < own.Tick:
			registers[i] = own.JobInfo
		default: // a count of refused retries would hide the attempts that the cluster has granted since
			delete(r.unstored, mark)
		}
	}
	return registers
}

func (r *jobRunner) recordOutcome(ctx context.Context, result outcome) error {
	switch {
	case result.Run == 0:
		return nil
	case result.succeeded:
		return r.recordSuccess(ctx, result.Attempt)
	}
	return r.recordFailure(ctx, result.Attempt, cron.Failed)
}

func (r *jobRunner) recordSuccess(ctx context.Context, a cron.Attempt) error {
	_, err := r.raise(ctx, cronmark.Succeeded, a.Run)
	if !isRefused(cronmark.Succeeded, err) {
		return err
	}
	r.keepInMemory(cronmark.Succeeded, a.Run, err)
	a.Deaths = 0 // a stored success would reset the count too
	// The other processes would take an attempt without any outcome for a death, and pause a healthy job.
	return r.recordAttemptState(ctx, a, cron.Failed)
}

// recordFailure raises FailedMark last, since that mark alone would hide a death in a first attempt.
func (r *jobRunner) recordFailure(ctx context.Context, a cron.Attempt, state cron.AttemptState) error {
	if err := r.recordAttemptState(ctx, a, state); err != nil {
		return err
	}
	return r.record(ctx, cronmark.Failed, a.Run)
}

// recordAttemptState stores how an attempt has ended, or that an operator has requested it. Only AtLeastOnce stores that.
func (r *jobRunner) recordAttemptState(ctx context.Context, a cron.Attempt, state cron.AttemptState) error {
	if !r.planner.AtLeastOnce {
		return nil
	}
	_, err := r.raise(ctx, cronmark.Attempt, a.Ended(state).Tick())
	if !isRefused(cronmark.Attempt, err) {
		return err
	}
	if errors.Is(err, quorumlock.ErrTooManyJobs) {
		// The attempt's own process could not have stored its outcome either, so a missing outcome proves no death.
		state = cron.Failed
	}
	r.keepInMemory(cronmark.Attempt, a.Ended(state).Tick(), err)
	return nil
}
