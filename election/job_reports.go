package election

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
)

func (r *jobRunner) reportFailure(planned int64, err error) {
	r.lastFailure = planned
	r.log.Error("run failed", "planned", cron.Time(planned), "err", err)
	r.updateStats(func(s *quorumlock.JobStats) { s.Failures++ })
}

func (r *jobRunner) reportMiss(m cron.Miss) {
	if m.Count == 0 {
		return
	}
	r.planner.Settle(m.Last)
	r.log.Warn("runs skipped", "runs", m.Count, "first", cron.Time(m.First), "last", cron.Time(m.Last), "err", m.Cause)
	r.updateStats(func(s *quorumlock.JobStats) { s.Skips += m.Count })
}

func (r *jobRunner) updateStats(update func(*quorumlock.JobStats)) {
	impl(r.node).JobStats().Update(r.name, update)
}
