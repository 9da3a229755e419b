package session

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// ClaimTick tries to claim a tick of a job for this process. If the claim fails, last describes the job's last claimed tick.
func (m *Manager) ClaimTick(ctx context.Context, job string, tick int64) (won bool, last locktype.JobInfo, err error) {
	return m.claim(ctx, job, wire.Extras{Tick: tick})
}

// ClaimTime is ClaimTick for a caller that skips the run if it was planned before the cluster began.
func (m *Manager) ClaimTime(ctx context.Context, job string, planned time.Time) (won bool, last locktype.JobInfo, err error) {
	return m.claim(ctx, job, wire.Extras{Tick: planned.UnixMilli(), CallID: wire.ClaimTimeCalls})
}

func (m *Manager) claim(ctx context.Context, job string, claim wire.Extras) (won bool, last locktype.JobInfo, err error) {
	self := m.ID()
	if won, err = m.proposeTick(ctx, job, claim); err != nil || won {
		return won, last, err
	}
	last = m.backend.LastTick(ctx, job)
	if last.Tick == claim.Tick && last.Replica == self.Replica && m.ID() != self {
		// The tick was claimed under this process's former ID: during the call the cluster forgot the client, which
		// then registered under a new client number (the Replica field). Either this call or a concurrent one won the
		// tick, so reporting a win could run it twice.
		return false, last, fmt.Errorf("%s %q: %w", wire.ClaimTick, job, errOutcomeUnknown)
	}
	m.warnIfTickAhead(last)
	return false, last, nil
}

// proposeTick reports whether this process has won the tick. It is not an error if this tick or a later one was already
// claimed.
func (m *Manager) proposeTick(ctx context.Context, job string, claim wire.Extras) (bool, error) {
	if err := check.ContextAndName(ctx, job); err != nil {
		return false, err
	}
	g := m.GroupOf(job)
	r, err := g.CallWithReply(ctx, job, wire.Command{Op: wire.ClaimTick, Name: job, Extras: &claim})
	if err != nil || r.Cause == lockfsm.CauseTickTaken {
		return false, err
	}
	return r.Cause == lockfsm.NoCause, g.callError(job, wire.Command{Op: wire.ClaimTick}, r.Cause)
}

// warnIfTickAhead logs a warning, once for each tick, if a job's last tick is so far in the future that a clock must
// have been ahead. The caller chooses the ticks, which are usually times.
func (m *Manager) warnIfTickAhead(last locktype.JobInfo) {
	job, now := last.Name, m.Clock.Now()
	ahead := last.Ahead(now)
	if ahead <= limits.MaxTickAhead {
		return
	}
	if previousTick, ok := m.warnedTicks.Swap(job, last.Tick); ok && previousTick == last.Tick {
		return
	}
	m.Log.Warn("no run of this job can be claimed: its last tick, read as a time, is in the future, so a clock was probably ahead. Correct the clock, then reset the job with Admin.ForgetJob",
		"job", job, "tick", last.Tick, "ahead", ahead, "replica", last.Replica, "clock", now)
}
