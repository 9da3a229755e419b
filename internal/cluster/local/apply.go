package local

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// applyEffects dispatches the effects (state machine outputs) of one log entry to watchers, observers and the session
// manager, which completes the calls that wait for them. It runs for every entry on every replica, in log order, in the
// engine's goroutine and with the state machine's lock held. It must not block.
func (g *Group) applyEffects(effects []lockfsm.Effect) {
	ls := g.local
	if g.Machine.WatchedLocked() {
		g.recordChangesLocked(effects)
	}
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	if check := ls.hooks.CheckState; check != nil {
		if err := check(g.Machine.ViewLocked()); err != nil {
			ls.Manager.FailLocked(err) // no caller or observer sees the entry's effects
			return
		}
	}
	g.BeginEntryLocked()
	for i := range effects {
		e := &effects[i]
		g.trackEffectLocked(e)
		for _, o := range ls.observers {
			o.EffectApplied(g.Index, e)
		}
		g.ApplyLocked(e)
	}
	for _, o := range ls.observers {
		o.EntryApplied(g.Index)
	}
}

// trackEffectLocked updates what a replica tracks outside the replicated state: the start times of leases and timers,
// and its counters. The caller must hold the state machine's lock and Env.Mu.
func (g *Group) trackEffectLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Granted:
		g.grants++
	case lockfsm.Queued:
		g.queued++
	case lockfsm.Renewed: // e.N is the number of the renewal
		g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, e.N, g.local.Clock.Now())
	case lockfsm.Opened:
		g.trackNewLeaseLocked(e.Session)
	case lockfsm.TimerStarted:
		g.timers.start(lockfsm.TimerID{Session: e.Session, RequestSeq: e.RequestSeq, Kind: e.Timer}, g.local.Clock.Now().Add(time.Duration(e.N)*time.Millisecond))
	case lockfsm.TimerStopped:
		g.timers.stop(lockfsm.TimerID{Session: e.Session, RequestSeq: e.RequestSeq, Kind: e.Timer})
	case lockfsm.Halted: // the entry needs a feature level (log format version) that this build lacks
		g.local.Manager.FailLocked(g.Machine.HaltedLocked())
	case lockfsm.LevelRaised:
		g.notifyLevelLocked()
		if g.IsReady() { // during replay, the change may be old
			g.local.Log.Info("feature level raised", "level", e.N)
		}
	case lockfsm.Enrolled: // a remote client was registered, or rejected if e.Cause is set
		if e.Cause == 0 {
			g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, 0, g.local.Clock.Now())
			g.trackNewLeaseLocked(e.Session)
		}
	case lockfsm.ClientForgotten:
		g.monitor.Forgotten(e.Session.Replica)
	}
}

// reconcile resynchronizes watchers, leases, timers, observers and pending calls with the state after a snapshot has
// replaced entries whose effects this replica never saw. The caller must hold the state machine's lock.
func (g *Group) reconcile() {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	g.BeginEntryLocked()
	g.notifyLevelLocked()
	state := g.Machine.ViewLocked()
	if g.Machine.WatchedLocked() {
		g.changes.invalidate()
	}
	for p := range state.Registry().Processes() {
		g.monitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.local.Clock.Now())
	}
	g.lookahead = lookahead{}
	g.timers.reconcile(state.Timers(), g.local.Clock.Now())
	for _, o := range g.local.observers {
		o.StateReplaced(g.Index)
	}
	g.ReconcileLocked()
}

func (g *Group) notifyLevelLocked() {
	if f := g.local.hooks.OnLevel; f != nil {
		f(g.Machine.ViewLocked().FeatureLevel())
	}
}
