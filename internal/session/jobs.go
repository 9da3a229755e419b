package session

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// ClaimTick claims a tick, and tells of a lost claim what was claimed last.
func (hr *Manager) ClaimTick(ctx context.Context, job string, tick int64) (won bool, last locktype.JobInfo, err error) {
	self := hr.ID()
	if won, err = hr.claim(ctx, job, tick); err != nil || won {
		return won, last, err
	}
	last = hr.backend.LastTick(ctx, job)
	if last.Tick == tick && last.Replica == self.Replica && hr.ID() != self {
		// The incarnation that the cluster has forgotten won, by this call or by another. A yes could be the second one.
		return false, last, fmt.Errorf("%s %q: %w", wire.ClaimTick, job, errDoubt)
	}
	hr.warnOfTick(last)
	return false, last, nil
}

func (hr *Manager) claim(ctx context.Context, job string, tick int64) (bool, error) {
	if err := check.ContextAndName(ctx, job); err != nil {
		return false, err
	}
	g := hr.GroupOf(job)
	why, err := g.ask(ctx, job, wire.Command{Op: wire.ClaimTick, Name: job, Extras: &wire.Extras{Tick: tick}})
	if err != nil || why == lockfsm.CauseClaimed {
		return false, err
	}
	return why == 0, g.outcome(job, wire.Command{Op: wire.ClaimTick}, why)
}

// warnOfTick says once that a job's claims fail since a clock was ahead.
func (hr *Manager) warnOfTick(last locktype.JobInfo) {
	job, now := last.Name, hr.Clock.Now()
	ahead := last.Ahead(now)
	if ahead <= limits.MaxTickAhead {
		return
	}
	if warned, again := hr.starved.Swap(job, last.Tick); again && warned == last.Tick {
		return
	}
	hr.Log.Warn("no run of this job can be claimed: if its ticks are times, a clock was ahead. Correct it, then forget the job",
		"job", job, "tick", last.Tick, "ahead", ahead, "replica", last.Replica, "clock", now)
}
