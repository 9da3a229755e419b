package local

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// applyEffects acts on the effects of one entry. It runs in the engine's goroutine with
// the state machine's lock held, in log order, for every entry on every replica:
// this is how a call learns its outcome. It must not block.
func (g *Group) applyEffects(effects []lockfsm.Effect) {
	ls := g.local
	if g.Machine.WatchedLocked() {
		g.noticeLocked(effects)
	}
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	if guard := ls.hooks.Guard; guard != nil {
		if err := guard(g.Machine.ViewLocked()); err != nil {
			ls.Manager.FailLocked(err) // and nobody is told of it
			return
		}
	}
	g.BeginEntryLocked()
	for i := range effects {
		e := &effects[i]
		g.trackLocked(e)
		for _, o := range ls.observers {
			o.EffectApplied(g.Index, e)
		}
		g.ApplyLocked(e)
	}
	for _, o := range ls.observers {
		o.EntryApplied(g.Index)
	}
}

// trackLocked keeps what a replica knows beside the state: when leases and times began, and the counters.
func (g *Group) trackLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Granted:
		g.grants++
	case lockfsm.Queued:
		g.queued++
	case lockfsm.Renewed:
		g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, e.N, g.local.Clock.Now())
	case lockfsm.Opened:
		g.leaseBeginsLocked(e.Session)
	case lockfsm.TimerStarted:
		g.timers.begin(lockfsm.TimerID{Session: e.Session, Hold: e.Hold, Kind: e.Timer}, g.local.Clock.Now().Add(time.Duration(e.N)*time.Millisecond))
	case lockfsm.TimerStopped:
		g.timers.end(lockfsm.TimerID{Session: e.Session, Hold: e.Hold, Kind: e.Timer})
	case lockfsm.Halted:
		g.local.Manager.FailLocked(g.Machine.HaltedLocked())
	case lockfsm.LevelRaised:
		g.noteLevelLocked()
		if g.IsReady() { // else it may have been long ago
			g.local.Log.Info("feature level raised", "level", e.N)
		}
	case lockfsm.Enrolled:
		if e.Cause == 0 {
			g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, 0, g.local.Clock.Now())
			g.leaseBeginsLocked(e.Session)
		}
	case lockfsm.ClientForgotten:
		g.monitor.Forgotten(e.Session.Replica)
	}
}

// reconcile settles what is under way from the state itself, after a snapshot took
// the place of entries whose effects were not seen here. It runs with the state
// machine's lock held.
func (g *Group) reconcile() {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	g.BeginEntryLocked()
	g.noteLevelLocked()
	state := g.Machine.ViewLocked()
	if g.Machine.WatchedLocked() {
		g.changes.skip()
	}
	for p := range state.Registry().Processes() {
		g.monitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.local.Clock.Now())
	}
	g.ahead = lookAhead{}
	g.timers.keep(state.Timers(), g.local.Clock.Now())
	for _, o := range g.local.observers {
		o.StateReplaced(g.Index)
	}
	g.ReconcileLocked()
}

func (g *Group) noteLevelLocked() {
	if f := g.local.hooks.OnLevel; f != nil {
		f(g.Machine.ViewLocked().Level())
	}
}
