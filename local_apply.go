package quorumlock

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

// applyEffects acts on the effects of one entry. It runs in the engine's goroutine with
// the state machine's lock held, in log order, for every entry on every replica:
// this is how a call learns its outcome. It must not block.
func (g *localGroup) applyEffects(effects []lockfsm.Effect) {
	n := g.n
	if g.fsm.watchedLocked() {
		g.noticeLocked(effects)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if guard := n.hooks.guard; guard != nil {
		if err := guard(g.fsm.viewLocked()); err != nil {
			n.holder.failLocked(err) // and nobody is told of it
			return
		}
	}
	g.beginEntryLocked()
	for i := range effects {
		e := &effects[i]
		g.trackLocked(e)
		n.observer.effectApplied(g.index, e)
		g.applyLocked(e)
	}
	n.observer.entryApplied(g.index)
}

// trackLocked keeps what a replica knows beside the state: when leases and times began, and the counters.
func (g *localGroup) trackLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Granted:
		g.grants++
	case lockfsm.Queued:
		g.queued++
	case lockfsm.Renewed:
		g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, e.N, g.n.clk.Now())
	case lockfsm.Timed:
		g.timers.begin(lockfsm.TimeID{Who: e.Session, Hold: e.Hold, What: e.What}, g.n.clk.Now().Add(time.Duration(e.N)*time.Millisecond))
	case lockfsm.Untimed:
		g.timers.end(lockfsm.TimeID{Who: e.Session, Hold: e.Hold, What: e.What})
	case lockfsm.Halted:
		g.n.holder.failLocked(g.fsm.haltedLocked())
	case lockfsm.Raised:
		g.noteLevelLocked()
		if g.isReady() { // else it may have been long ago
			g.n.log.Info("feature level raised", "level", e.N)
		}
	case lockfsm.Enrolled:
		if e.Cause == 0 {
			g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, 0, g.n.clk.Now())
		}
	case lockfsm.Dropped:
		g.monitor.Forgotten(e.Session.Replica)
	}
}

// reconcile settles what is under way from the state itself, after a snapshot took
// the place of entries whose effects were not seen here. It runs with the state
// machine's lock held.
func (g *localGroup) reconcile() {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.beginEntryLocked()
	g.noteLevelLocked()
	state := g.fsm.viewLocked()
	if g.fsm.watchedLocked() {
		g.changes.skip()
	}
	for p := range state.Registry().Processes() {
		g.monitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.n.clk.Now())
	}
	g.timers.keep(state.Times(), g.n.clk.Now())
	g.n.observer.stateReplaced(g.index)
	g.reconcileLocked()
}

func (g *localGroup) noteLevelLocked() {
	if f := g.n.hooks.onLevel; f != nil {
		f(g.fsm.viewLocked().Level())
	}
}
