package members

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// stepDownTimeout bounds each wait of a replica that shuts down: a cluster whose leader just stops elects another in that time.
func (ro *Roster) stepDownTimeout(ctx context.Context, waits int) (context.Context, context.CancelFunc) {
	return ro.Clock.WithTimeout(ctx, ro.ElectionTimeout+ro.Scheduling.Allowance(waits))
}

// DeclineLeadership refuses further transfers to this replica, and waits for one that is under way, so that TransferAll finds it.
func (ro *Roster) DeclineLeadership(ctx context.Context) {
	ctx, cancel := ro.stepDownTimeout(ctx, transferWaits)
	defer cancel()
	ro.local.Host().DeclineLeadership(ctx)
}

// TransferAll has others lead the groups that this replica leads. It tries further targets for two election timeouts.
func (ro *Roster) TransferAll(ctx context.Context) {
	ctx, cancel := ro.Clock.WithTimeout(ctx, 2*ro.ElectionTimeout+ro.Scheduling.Allowance(raft.ReadWaits+transferWaits))
	defer cancel()
	var all sync.WaitGroup
	for _, g := range ro.groups {
		all.Go(func() { g.stepDown(ctx) })
	}
	all.Wait()
}

// stepDown tries the transfer targets in turn, first those that have most of the log.
func (g *memberGroup) stepDown(ctx context.Context) {
	tried := make(map[uint64]bool)
	if !g.leads() || g.nextTarget(tried) == 0 {
		return
	}
	// A round of heartbeats tells the followers what is committed, and a new leader which of them answer.
	read, cancel := g.roster.stepDownTimeout(ctx, raft.ReadWaits)
	defer cancel()
	if g.Barrier(read) != nil {
		return
	}
	timeout := g.roster.ElectionTimeout / 2
	for to := g.nextTarget(tried); to != 0 && g.leads() && ctx.Err() == nil; to = g.nextTarget(tried) {
		tried[to] = true
		g.transferTo(ctx, to, timeout)
		timeout = g.roster.ElectionTimeout // a later target needs a new connection, and passing it over too early splits the vote
	}
}

func (g *memberGroup) leads() bool {
	leader, _ := g.engine().Leader()
	return leader == g.roster.ReplicaID()
}

// nextTarget returns the best successor that was not tried and has not said goodbye, or 0.
func (g *memberGroup) nextTarget(tried map[uint64]bool) uint64 {
	departed := g.roster.local.Host().Departed()
	for _, id := range g.engine().Successors() {
		if !tried[id] && !departed[id] {
			return id
		}
	}
	return 0
}

// transferTo returns once another replica leads, or the target has said goodbye or has not campaigned in time. While a campaign is
// under way it waits, since this replica's vote may be needed.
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
	timer := ro.Clock.Timer(timeout + ro.Scheduling.Allowance(transferWaits))
	defer timer.Stop()
	for expired := false; ; {
		changed := ro.changed.Wait()
		switch leader, _ := g.engine().Leader(); {
		case leader != 0 && leader != ro.ReplicaID():
			return
		case leader != 0 && (expired || ctx.Err() != nil || ro.local.Host().Departed()[to]):
			ro.Log.Info("could not hand over leadership", "to", to, "departed", ro.local.Host().Departed()[to])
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
