package election

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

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
	_, err := r.raise(ctx, cron.LossMark, all.Tick())
	if isRefused(cron.LossMark, err) {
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
