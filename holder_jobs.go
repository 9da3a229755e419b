package quorumlock

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// claimTick claims a tick, and tells of a lost claim what was claimed last.
func (n *holder) claimTick(ctx context.Context, job string, tick int64) (won bool, last JobInfo, err error) {
	if won, err = n.claim(ctx, job, tick); err == nil && !won {
		last = n.backend.LastTick(ctx, job)
		n.warnOfTick(last)
	}
	return won, last, err
}

func (n *holder) claim(ctx context.Context, job string, tick int64) (bool, error) {
	if err := checkCall(ctx, job); err != nil {
		return false, err
	}
	g := n.groupOf(job)
	why, err := g.ask(ctx, job, wire.Command{Op: wire.Claim, Name: job, More: &wire.More{Tick: tick}})
	if err != nil || why == lockfsm.CauseClaimed {
		return false, err
	}
	return why == 0, g.outcome(job, wire.Command{Op: wire.Claim}, why)
}

// warnOfTick says once that a job's claims fail since a clock was ahead.
func (n *holder) warnOfTick(last JobInfo) {
	job, now := last.Name, n.clk.Now()
	ahead := last.Ahead(now)
	if ahead <= maxTickAhead {
		return
	}
	if warned, again := n.starved.Swap(job, last.Tick); again && warned == last.Tick {
		return
	}
	n.log.Warn("no run of this job can be claimed: if its ticks are times, a clock was ahead. Correct it, then forget the job",
		"job", job, "tick", last.Tick, "ahead", ahead, "replica", last.Replica, "clock", now)
}
