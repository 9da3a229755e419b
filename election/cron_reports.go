package election

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/elections"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/work"
)

// finalStatsLifetime is for how long a finished job's statistics show a lost run. The alert rules look back as far.
const finalStatsLifetime = time.Hour

func (r *jobRunner) reportFailure(a cron.Attempt, err error) {
	r.lastFailure = a
	r.log.Error("run failed", "planned", cron.Time(a.Run), "attempt", a.Number, "err", err)
	r.updateStats(func(s *quorumlock.JobStats) { s.Failures++ })
	failure := work.RunFailure{
		Planned: a.Run, Attempt: a.Number, At: r.now(), Owner: r.owner(), Error: shortText(err),
		Previous: r.planner.Schedule.Previous(a.Run), Next: r.planner.Schedule.Next(a.Run),
	}
	r.history.change(func(h *work.History) {
		h.Failure = failure
		if isClaimed := !errors.Is(err, quorumlock.ErrTooManyJobs); isClaimed { // or another process may still make the run
			r.offer(h, work.Runs{First: a.Run, Last: a.Run, MayHaveRun: mayHaveRun(err)})
		}
	})
}

// mayHaveRun reports whether a run that has failed with err may have done all its work.
func mayHaveRun(err error) bool {
	return errors.Is(err, errAbandoned) || errors.Is(err, errInterrupted) || errors.Is(err, quorumlock.ErrLost)
}

// offer lets an operator make up runs. A span of another schedule than the registered one could include a run that has succeeded.
func (r *jobRunner) offer(h *work.History, runs work.Runs) {
	if r.planner.HasOwnSchedule(&r.lastRecord) {
		h.AddMissed(runs, r.planner.Schedule.Next)
	}
}

func (r *jobRunner) removeMissed(h *work.History, run int64) {
	h.RemoveMissed(r.planner.Schedule.Previous(run), run, r.planner.Schedule.Next(run))
}

func (r *jobRunner) owner() string { return door.Core(r.node).SessionManager().Owner }

// markMadeUp records that a run which was lost has succeeded after all.
func (r *jobRunner) markMadeUp(h *work.History, run int64) {
	r.removeMissed(h, run)
	if h.Failure.Planned == run {
		h.Failure.IsMadeUp = true
	}
}

// reportFinalFailure reports the last run that has failed with no retry left. Every process learns of such a run from the
// record, so the report outlasts the process in which the run failed.
func (r *jobRunner) reportFinalFailure(record *cron.Record, plan *cron.Plan) {
	run, at := r.planner.FailedForGood(record, plan)
	if run != 0 {
		r.updateStats(func(s *quorumlock.JobStats) { s.LastFailure = later(s.LastFailure, at) })
	}
	// AttemptMark hides the failure once it has a later run. By default, only a missed deadline writes that mark.
	if willBeHidden := r.planner.AtLeastOnce || plan.TooLate.Run != 0; run != 0 && willBeHidden {
		r.losses.add(record.Plausible(cron.Losses{FailedAt: at.UnixMilli()}))
	}
	// A process that starts later does not log the run again. Nor does a process that has declined to wait, once another
	// process has recorded the loss.
	isLoggedByOthers := r.queue.lastChoice == declined && !r.losses.hasNews()
	if isNews := run != 0 && run == r.pendingRun; isNews && !isLoggedByOthers && r.planner.AtLeastOnce {
		r.log.Error("run given up", "planned", cron.Time(run), "why", r.planner.WhyGivenUp(record, run))
	}
	r.pendingRun = cmp.Or(plan.Abandoned.Run, plan.Attempt.Run)
}

// reportMiss reports missed runs in this process, and leaves the skipped ones to shareLosses.
func (r *jobRunner) reportMiss(m cron.Miss) {
	r.reportMissLocally(m)
	if m.Count > 0 {
		now := r.now()
		r.losses.add(cron.Losses{SkippedAt: now})
		r.history.change(func(h *work.History) { h.AddSkips(m.Count, elections.ShortErrorText(m.Cause), now) })
	}
}

// reportMissUnderLock also offers the runs to an operator. Without the lock, a request may have made them up meanwhile.
func (r *jobRunner) reportMissUnderLock(m cron.Miss) {
	r.reportMiss(m)
	offer := func(runs cron.Runs, isUncertain bool) {
		if runs.Count > 0 {
			missed := work.Runs{First: runs.First, Last: runs.Last, MayHaveRun: isUncertain}
			r.history.change(func(h *work.History) { r.offer(h, missed) })
		}
	}
	offer(m.Unknown, true)
	offer(m.Runs, !m.IsCertain)
}

func (r *jobRunner) reportMissLocally(m cron.Miss) {
	if m.Unknown.Count > 0 {
		r.planner.Settle(m.Unknown.Last)
		door.Jobs(r.node).ReportUnknown(r.log, r.name, m.Unknown, m.Cause)
	}
	if m.Count > 0 {
		r.planner.Settle(m.Last)
		door.Jobs(r.node).ReportSkipped(r.log, r.name, m.Runs, m.Cause)
	}
}

func (r *jobRunner) reportRepeat(run int64) {
	if run == r.lastRepeat {
		return
	}
	r.lastRepeat = run
	r.log.Warn("starting a run that may already have happened: the job is new, or its record was lost or is from an earlier cluster", "planned", cron.Time(run))
}

// keepFinalStats lets a scrape see a lost run after the schedule has ended, which it does in all processes at once.
func (r *jobRunner) keepFinalStats() {
	var hasLostRun bool
	r.updateStats(func(s *quorumlock.JobStats) {
		s.Due = time.Time{}
		hasLostRun = !s.LastFailure.IsZero() || !s.LastSkip.IsZero()
	})
	if hasLostRun {
		r.env.Clock.AfterFunc(finalStatsLifetime, door.Jobs(r.node).Stats.Keep(r.name))
	}
}

func (r *jobRunner) updateStats(update func(*quorumlock.JobStats)) {
	door.Jobs(r.node).Stats.Update(r.name, update)
}

// jobLosses track which lost runs this process must still tell the others about. It may stop before it is scraped.
type jobLosses struct {
	found  cron.Losses // by this process
	shared cron.Losses // the record has these, or the cluster has refused them
}

func (l *jobLosses) add(found cron.Losses) { l.found = l.found.Merge(found) }

func (l *jobLosses) all() cron.Losses { return l.shared.Merge(l.found) }

func (l *jobLosses) hasNews() bool { return l.all() != l.shared }

// showLosses puts the losses that any process has recorded into this one's statistics.
func (r *jobRunner) showLosses(record *cron.Record) {
	r.losses.shared = r.losses.shared.Merge(record.Losses)
	recorded := record.Plausible(record.Losses)
	r.updateStats(func(s *quorumlock.JobStats) {
		s.LastSkip = later(s.LastSkip, cron.Time(recorded.SkippedAt))
		s.LastFailure = later(s.LastFailure, cron.Time(recorded.FailedAt))
	})
}

// shareLosses needs the job's lock, so that only one process records each loss.
func (r *jobRunner) shareLosses(ctx context.Context) error {
	if !r.losses.hasNews() {
		return nil
	}
	all := r.losses.all()
	_, err := r.raise(ctx, cronmark.Loss, all.Tick())
	if isRefused(cronmark.Loss, err) {
		r.log.Warn("the cluster cannot record a lost run, so other processes may not show it", "err", err)
	} else if err != nil {
		return err
	}
	r.losses.shared = all
	return nil
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
