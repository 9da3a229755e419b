package members

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// withElectionTimeout returns a context for one step of a transfer. It expires after an election timeout. Waiting
// longer gains nothing: if the leader simply stopped, the cluster would elect another in that time. wakeups estimates
// how often the step waits for a CPU, and Slack extends the timeout accordingly while this process is starved.
func (ro *Roster) withElectionTimeout(ctx context.Context, wakeups int) (context.Context, context.CancelFunc) {
	return ro.Clock.WithTimeout(ctx, ro.ElectionTimeout+ro.Scheduling.Slack(wakeups))
}

// DeclineLeadership rejects further leadership transfers to this replica. It waits for transfers in progress, so that a
// later TransferAllLeadership sees their outcome.
func (ro *Roster) DeclineLeadership(ctx context.Context) {
	ctx, cancel := ro.withElectionTimeout(ctx, transferWakeups)
	defer cancel()
	ro.local.Host().DeclineLeadership(ctx)
}

// TransferAllLeadership transfers the leadership of every group that this replica leads. It keeps trying further
// targets for up to two election timeouts.
func (ro *Roster) TransferAllLeadership(ctx context.Context) {
	ctx, cancel := ro.Clock.WithTimeout(ctx, 2*ro.ElectionTimeout+ro.Scheduling.Slack(raft.GoroutineWakeupsPerRead+transferWakeups))
	defer cancel()
	var wg sync.WaitGroup
	for _, g := range ro.groups {
		wg.Go(func() { g.stepDown(ctx) })
	}
	wg.Wait()
}

// stepDown gives up the leadership of the group. It tries each transfer target in turn, starting with those whose logs
// are most up to date. Newcomers come last.
func (g *memberGroup) stepDown(ctx context.Context) {
	tried := make(map[uint64]bool)
	if !g.isLeader() || g.nextTarget(tried) == 0 {
		return
	}
	// The barrier triggers a round of heartbeats. Followers learn the commit index, and a newly elected leader learns
	// which followers respond.
	readCtx, cancel := g.roster.withElectionTimeout(ctx, raft.GoroutineWakeupsPerRead)
	defer cancel()
	if g.Barrier(readCtx) != nil {
		return
	}
	timeout := g.roster.ElectionTimeout / 2
	for to := g.nextTarget(tried); to != 0 && g.isLeader() && ctx.Err() == nil; to = g.nextTarget(tried) {
		tried[to] = true
		g.transferTo(ctx, to, timeout)
		// Give later targets more time, because reaching them takes longer. The Raft library (dragonboat) ignores a new
		// target while it waits for an earlier one. The engine, which wraps the library, then sends TimeoutNow to the
		// new target itself, and has to open a connection for that. If this replica gave up on that target too early,
		// the target and the next one would both campaign and split the vote.
		timeout = g.roster.ElectionTimeout
	}
}

func (g *memberGroup) isLeader() bool {
	leader, _ := g.engine().Leader()
	return leader == g.roster.ReplicaID()
}

// nextTarget returns the best transfer target that has not been tried and is not shutting down, or 0.
func (g *memberGroup) nextTarget(tried map[uint64]bool) uint64 {
	announcedShutdown := g.roster.local.Host().LeftGracefully()
	targets := g.engine().TransferTargets()
	g.roster.monitor.Newcomers.SortLast(targets)
	for _, id := range targets {
		if !tried[id] && !announcedShutdown[id] {
			return id
		}
	}
	return 0
}

// transferTo starts a leadership transfer. It returns once another replica leads, the target announces its shutdown, or
// the target fails to campaign within timeout. It keeps waiting during an election, because this replica's vote may be
// needed.
func (g *memberGroup) transferTo(ctx context.Context, to uint64, timeout time.Duration) {
	ro := g.roster
	var request sync.WaitGroup
	defer request.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	request.Go(func() {
		defer cancel()
		_ = g.engine().Transfer(ctx, to) // the loop below sees the outcome
	})
	timer := ro.Clock.Timer(timeout + ro.Scheduling.Slack(transferWakeups))
	defer timer.Stop()
	for expired := false; ; {
		changed := ro.leaderChangeOrLeave.Wait() // does not block: the channel is closed at the next such event
		switch leader, _ := g.engine().Leader(); {
		case leader != 0 && leader != ro.ReplicaID():
			return
		case leader != 0 && (expired || ctx.Err() != nil || ro.local.Host().LeftGracefully()[to]):
			ro.Log.Info("could not hand over leadership", "to", to, "departed", ro.local.Host().LeftGracefully()[to])
			return
		case ctx.Err() != nil:
			return
		}
		select {
		case <-changed:
		case <-timer.C:
			expired = true
		case <-ctx.Done():
		}
	}
}
