package quorumlock

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

// propose makes one try. A forwarded proposal that its leader dropped is never
// heard of again, so a try is short; and when another leader is known, waiting for
// the former one is idle.
func (g *group) propose(ctx context.Context, entry []byte) {
	if g.n.up == nil { // a link sends it, and waits for nothing
		var cancel context.CancelFunc
		ctx, cancel = g.n.clk.WithTimeout(ctx, g.n.opts.ElectionTimeout/2)
		defer cancel()
	}
	if err := g.engine.Propose(ctx, entry); err != nil {
		g.n.log.Debug("proposal to be repeated", "err", err)
	}
}

// inquire asks the group for something that changes nothing. A try whose answer was
// lost is repeated: reads can get lost without a word.
func (g *group) inquire(ctx context.Context, question func(context.Context) error) error {
	n, begun := g.n, g.n.age()
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		if err := n.err(); err != nil {
			return err
		}
		try, cancel := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout/4)
		err := question(try)
		cancel()
		if err == nil || err == ErrNotReplica {
			return err
		}
		n.later(backoff, ctx.Done())
		switch {
		case ctx.Err() == nil:
		case n.age()-begun >= n.opts.ElectionTimeout:
			return &ctxError{n.noQuorum(), ctx.Err()}
		default:
			return g.noAnswer(ctx.Err())
		}
	}
}

// onLeader notes who leads. Calls that wait for an answer of the former leader try
// again at once.
func (g *group) onLeader(replica, term uint64) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if replica == g.leader && term == g.term {
		return
	}
	g.n.stats.led(g.leader, replica)
	if replica != 0 && g.index == 0 && g.n.up == nil && g.n.opts.slot == nil {
		g.n.log.Info("leader", "replica", replica, "term", term)
	}
	if g.leader, g.term = replica, term; replica != 0 && g.n.up == nil {
		g.n.outage.Store(nil)
	}
	if replica == 0 && g.n.quorum != nil {
		nudge(g.n.quorum.leaderless)
	}
	g.tellLeaderLocked()
	if g.leadsLocked() {
		g.monitor.Lead(g.n.clk.Now())
		nudge(g.n.led)
	} else {
		g.monitor.Follow()
	}
	if replica != 0 {
		g.termStop()
		g.termCtx, g.termStop = context.WithCancel(g.n.ctx)
	}
}

// leadsLocked reports whether this replica leads the group. n.mu is held.
func (g *group) leadsLocked() bool { return g.leader == g.n.opts.ReplicaID }

// hasSessions reports whether a process has open sessions.
func (g *group) hasSessions(replica, epoch uint64) (has bool) {
	g.fsm.view(func(state lockfsm.View) {
		p := state.Registry().Process(replica, epoch)
		has = p != nil && p.Len() > 0
	})
	return has
}
