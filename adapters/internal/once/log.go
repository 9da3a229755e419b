package once

import (
	"log/slog"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
)

// Logger returns the logger of n.
func Logger(n *quorumlock.Node) *slog.Logger { return (*node.Node)(n).SessionManager().Log }

// ReportFailure logs a run that has failed, and counts it as election.Cron does.
func ReportFailure(n *quorumlock.Node, job string, err error) {
	impl := (*node.Node)(n)
	impl.JobLogger(job).Error("run failed", "err", err)
	now := cron.Time(impl.JobClock())
	impl.JobStats().Update(job, func(s *quorumlock.JobStats) {
		s.Failures++
		s.LastFailure = now
	})
}
