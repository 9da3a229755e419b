package once

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

// Abandon reports a run that this process has claimed but cannot begin.
func (c *Claims) Abandon(planned time.Time, err error) {
	if c.node != nil {
		abandon(c.jobs, c.job, planned, err)
	}
}

// Abandon is like Claims.Abandon, for a caller that does not know the planned time.
func (s *Singleton) Abandon(err error) {
	abandon(door.Jobs(s.node), s.job, time.Time{}, err)
}

func abandon(registry *jobs.Registry, job string, planned time.Time, err error) {
	if isShutdown(err) {
		registry.Logger(job).Warn("a claimed run is abandoned, because its scheduler or node is stopping", "err", err)
		return
	}
	log := registry.Logger(job)
	if errors.Is(err, quorumlock.ErrHeld) {
		// The user has asked to skip a run that would overlap. That is no fault, so it is counted without a warning.
		log.Info("runs skipped", "runs", 1, "err", err)
		log = slog.New(slog.DiscardHandler)
	}
	registry.ReportSkipped(log, job, cron.RunsAt(planned), err)
}

func isShutdown(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, quorumlock.ErrClosed)
}
