package jobs

import (
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/locktype"
)

// Logger returns the logger for the lost runs of a job.
func (r *Registry) Logger(job string) *slog.Logger {
	if check.Name(job) != nil { // the name may be huge
		job = check.Quote(job)
	}
	return r.core.Logger().With("job", job)
}

// ReportSkipped counts runs that no process will make up, and writes them to the job's log.
func (r *Registry) ReportSkipped(log *slog.Logger, job string, runs cron.Runs, cause error) {
	if runs.Count == 0 {
		return
	}
	if runs.First == 0 { // the planned time is unknown
		log.Warn("runs skipped", "runs", runs.Count, "err", cause)
	} else {
		log.Warn("runs skipped", "runs", runs.Count, "first", cron.Time(runs.First), "last", cron.Time(runs.Last), "err", cause)
	}
	now := cron.Time(r.Clock())
	r.Stats.Update(job, func(s *locktype.JobStats) {
		s.Skips += runs.Count
		s.LastSkip = now
	})
}

// showSkip shows a run that another process has counted as skipped, since that process may stop before it is scraped.
func (r *Registry) showSkip(job string, at time.Time) {
	r.Stats.Update(job, func(s *locktype.JobStats) {
		if at.After(s.LastSkip) {
			s.LastSkip = at
		}
	})
}

// ReportUnknown reports runs that may have happened, or that nobody may have expected. They raise no alert.
func (r *Registry) ReportUnknown(log *slog.Logger, job string, runs cron.Runs, cause error) {
	if runs.Count == 0 {
		return
	}
	latest := cron.Time(runs.Last)
	log.Info("no record of earlier runs", "runs", runs.Count, "first", cron.Time(runs.First), "last", latest, "why", cause)
	r.Stats.Update(job, func(s *locktype.JobStats) {
		if latest.After(s.LastUnknown) {
			s.LastUnknown = latest
		}
	})
}
