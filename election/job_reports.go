package election

import (
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
)

// finalStatsLifetime is for how long a finished job's statistics show a lost run. The alert rules look back as far.
const finalStatsLifetime = time.Hour

func (r *jobRunner) reportFailure(a cron.Attempt, err error) {
	r.lastFailure = a
	r.log.Error("run failed", "planned", cron.Time(a.Run), "attempt", a.Number, "err", err)
	r.updateStats(func(s *quorumlock.JobStats) { s.Failures++ })
}

// reportFinalFailure reports a run that has no retry left, unless run is 0. Every process learns of such a run from the
// record, so the report outlasts the process in which the run failed.
func (r *jobRunner) reportFinalFailure(run int64, at time.Time) {
	if run == 0 {
		return
	}
	r.updateStats(func(s *quorumlock.JobStats) { s.LastFailure = at })
	hasSeenItFail := run == r.lastFailure.Run
	if r.planner.AtLeastOnce && hasSeenItFail && run != r.lastGivenUp {
		r.lastGivenUp = run
		r.log.Error("run given up: it has reached MaxAttempts, or a retry would come after its StartingDeadline or the next run", "planned", cron.Time(run))
	}
}

func (r *jobRunner) reportMiss(m cron.Miss) {
	if unknown := m.Unknown; unknown.Count > 0 {
		r.planner.Settle(unknown.Last)
		r.log.Info("no record of earlier runs", "runs", unknown.Count, "first", cron.Time(unknown.First), "last", cron.Time(unknown.Last), "why", m.Cause)
		r.updateStats(func(s *quorumlock.JobStats) { s.LastUnknown = cron.Time(unknown.Last) })
	}
	if m.Count > 0 {
		r.planner.Settle(m.Last)
		r.log.Warn("runs skipped", "runs", m.Count, "first", cron.Time(m.First), "last", cron.Time(m.Last), "err", m.Cause)
		now := cron.Time(r.now())
		r.updateStats(func(s *quorumlock.JobStats) {
			s.Skips += m.Count
			s.LastSkip = now
		})
	}
}

func (r *jobRunner) reportRepeat(run int64) {
	if run == r.lastRepeat {
		return
	}
	r.lastRepeat = run
	r.log.Warn("starting a run that may already have happened: the job is new, or its record was lost. "+
		"election.StartingDeadline limits how late a run can start", "planned", cron.Time(run))
}

// keepFinalStats lets a scrape see a lost run after the schedule has ended, which it does in all processes at once.
func (r *jobRunner) keepFinalStats() {
	var hasLostRun bool
	r.updateStats(func(s *quorumlock.JobStats) {
		s.Due = time.Time{}
		hasLostRun = !s.LastFailure.IsZero() || !s.LastSkip.IsZero()
	})
	if hasLostRun {
		r.env.Clock.AfterFunc(finalStatsLifetime, impl(r.node).JobStats().Keep(r.name))
	}
}

func (r *jobRunner) updateStats(update func(*quorumlock.JobStats)) {
	impl(r.node).JobStats().Update(r.name, update)
}
