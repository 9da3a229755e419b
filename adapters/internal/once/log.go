package once

import (
	"log/slog"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

// Logger returns the logger of n.
func Logger(n *quorumlock.Node) *slog.Logger { return door.Core(n).SessionManager().Log }

// ReportFailure logs a run that has failed, and counts it as election.Cron does.
func ReportFailure(n *quorumlock.Node, job string, err error) {
	registry := door.Jobs(n)
	registry.Logger(job).Error("run failed", "err", err)
	now := cron.Time(registry.Clock())
	registry.Stats.Update(job, func(s *quorumlock.JobStats) {
		s.Failures++
		s.LastFailure = now
	})
}
