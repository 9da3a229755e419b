package node

import (
	"log/slog"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/locktype"
)

// JobLogger returns the logger for the lost runs of a job.
func (n *Node) JobLogger(job string) *slog.Logger {
	if check.Name(job) != nil { // the name may be huge
		job = check.Quote(job)
	}
	return n.ReportLogger().With("job", job)
}

// ReportSkipped logs and counts runs that no process will make up. A zero time stands for an unknown planned time.
func (n *Node) ReportSkipped(job string, cause error, planned ...time.Time) {
	if len(planned) == 0 {
		return
	}
	n.JobLogger(job).Warn("runs skipped", append(describeRuns(planned), "err", cause)...)
	n.jobs.Update(job, func(s *locktype.JobStats) {
		s.Skips += uint64(len(planned))
		s.LastSkip = n.manager.Clock.Now()
	})
}

// ReportUnknown reports runs that may have happened, or that nobody may have expected. They raise no alert.
func (n *Node) ReportUnknown(job string, planned ...time.Time) {
	if len(planned) == 0 {
		return
	}
	n.JobLogger(job).Info("no record of earlier runs", describeRuns(planned)...)
	latest := slices.MaxFunc(planned, time.Time.Compare).UTC()
	n.jobs.Update(job, func(s *locktype.JobStats) {
		if latest.After(s.LastUnknown) {
			s.LastUnknown = latest
		}
	})
}

func describeRuns(planned []time.Time) []any {
	attrs := []any{"runs", len(planned)}
	if first := planned[0]; !first.IsZero() {
		attrs = append(attrs, "first", first.UTC(), "last", planned[len(planned)-1].UTC())
	}
	return attrs
}
