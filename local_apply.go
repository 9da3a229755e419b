package quorumlock

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// applyEffects acts on the effects of one entry. It runs in the engine's goroutine with
// the state machine's lock held, in log order, for every entry on every replica:
// this is how a call learns its outcome. It must not block.
func (g *group) applyEffects(effects []lockfsm.Effect) {
	if g.fsm.watchedLocked() {
		g.noticeLocked(effects)
	}
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if s := g.n.opts.slot; s != nil && s.overdrawn(g.fsm.viewLocked()) {
		g.n.failLocked(errTokens) // and nobody is told of it
		return
	}
	g.n.stats.entered()
	for i := range effects {
		e := &effects[i]
		g.fsm.seen[e.Kind]++
		switch e.Kind {
		case lockfsm.Renewed:
			g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, e.N, g.n.clk.Now())
		case lockfsm.Timed:
			g.timers.begin(lockfsm.TimeID{Who: e.Session, Hold: e.Hold, What: e.What}, g.n.clk.Now().Add(time.Duration(e.N)*time.Millisecond))
		case lockfsm.Untimed:
			g.timers.end(lockfsm.TimeID{Who: e.Session, Hold: e.Hold, What: e.What})
		case lockfsm.Halted:
			g.n.failLocked(g.fsm.haltedLocked())
		case lockfsm.Restored:
			g.restoredPartLocked(e)
		case lockfsm.Raised:
			g.noteLevelLocked()
			if isClosed(g.ready) { // else it may have been long ago
				g.n.log.Info("feature level raised", "level", e.N)
			}
		case lockfsm.Ended:
			g.n.stats.ended(e.Cause)
		case lockfsm.Enrolled:
			if e.Cause == 0 {
				g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, 0, g.n.clk.Now())
				g.linkedLocked(e.Session.Replica, 0)
			}
		case lockfsm.Dropped:
			g.monitor.Forgotten(e.Session.Replica)
			delete(g.linked, e.Session.Replica)
		case lockfsm.Linked:
			g.linkedLocked(e.Session.Replica, e.N)
		}
		if len(g.n.served) > 0 {
			g.tellLocked(e)
		}
		if len(g.n.hosted) > 0 {
			g.tellHostedLocked(e)
		}
		if e.Session.Replica == g.n.self.Replica && e.Session.Epoch == g.n.self.Epoch {
			g.applyOwnLocked(e)
		}
	}
	g.blockers = nil
}

// reconcile settles what is under way from the state itself, after a snapshot took
// the place of entries whose effects were not seen here. It runs with the state
// machine's lock held.
func (g *group) reconcile() {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.n.stats.entered()
	g.noteLevelLocked()
	state := g.fsm.viewLocked()
	if g.fsm.watchedLocked() {
		g.changes.skip()
	}
	for p := range state.Registry().Processes() {
		g.monitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.n.clk.Now())
	}
	g.timers.keep(state.Times(), g.n.clk.Now())
	for _, s := range g.n.served {
		if s.shown[g.index] {
			g.showLocked(s)
		}
	}
	for client := range g.n.hosted {
		g.recountHostedLocked(client)
	}
	p := state.Registry().Process(g.n.self.Replica, g.n.self.Epoch)
	if p == nil { // this incarnation has not begun yet
		if isClosed(g.booted) && g.n.up == nil {
			g.n.failLocked(errReplaced(g.n.self))
		}
		return
	}
	g.begunLocked()
	if !g.n.opts.chained { // else the owner has said it, and for how long
		g.heartbeat.ack(p.Renewal) // first, since the trust in a session that is confirmed counts from it
	}
	if g.n.up != nil {
		g.inheritLocked(state, p)
	}
	g.reconcileSessionsLocked(state, p)
	for _, own := range g.sessions {
		for _, c := range slices.SortedFunc(own.claims.all(), byNumber) {
			if c.batch != 0 && c.batch <= p.Batch {
				g.reconcileClaimLocked(state, c)
			}
		}
		g.n.extendLocked(own) // last: a hold that is gone is not to be trusted for longer for a moment
	}
	if g.n.up != nil {
		g.doubtLocked(state, p.Batch)
	}
	g.calls.settle(p.Batch, func(c wire.Command) lockfsm.Cause { return state.Outcome(g.n.self, c) })
	for number := range g.proposer.sent {
		if number <= p.Batch {
			g.proposer.settle(number)
		}
	}
}
