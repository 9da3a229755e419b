package local

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// applyEffects dispatches the effects (state machine outputs) of one log entry to watchers, observers and the session
// manager, which completes the calls that wait for them. It runs for every entry on every replica, in log order, in the
// engine's goroutine and with the state machine's lock held. It must not block.
//
// The state machine's lock guards g.Machine. g.local.Mu guards the state that is not replicated, which all groups of
// this process share. The state machine's lock is always acquired first.
func (g *Group) applyEffects(effects []lockfsm.Effect) {
	localState := g.local
	if g.Machine.WatchedLocked() {
		g.recordChangesLocked(effects)
	}
	localState.Mu.Lock()
	defer localState.Mu.Unlock()
	if check := localState.hooks.CheckState; check != nil {
		if err := check(g.Machine.ViewLocked()); err != nil {
			localState.Manager.FailLocked(err) // no caller or observer sees the entry's effects
			return
		}
	}
	g.RecordApplyTimeLocked() // timestamps the entry for the session manager's statistics
	for i := range effects {
		e := &effects[i]
		g.trackEffectLocked(e)
		for _, o := range localState.observers {
			o.EffectApplied(g.Index, e) // g.Index is the group's number, not a log index
		}
		g.HandleEffectLocked(e) // passes the effect to the session manager
	}
	for _, o := range localState.observers {
		o.EntryApplied(g.Index)
	}
}

// trackEffectLocked updates what a replica tracks outside the replicated state: the start times of leases and timers,
// and its counters. The caller must hold the state machine's lock and g.local.Mu.
//
// e.Session identifies the session's process. Its Replica field is the number of a replica or of a remote client, and
// its Epoch counts the starts of that process.
func (g *Group) trackEffectLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Granted:
		g.grants++
		g.recordGrantLocked(e.Name, e.Session)
	case lockfsm.Queued:
		g.queued++
	case lockfsm.Renewed: // e.N is the number of the renewal
		g.leaseMonitor.Renewed(e.Session.Replica, e.Session.Epoch, e.N, g.local.Clock.Now())
	case lockfsm.Opened:
		// The lookahead caches a time before which no lease expires. The new session's lease may end sooner.
		g.addLeaseToLookaheadLocked(e.Session)
	case lockfsm.TimerStarted: // e.N is the duration in milliseconds
		id := lockfsm.TimerID{Session: e.Session, RequestSeq: e.RequestSeq, Kind: e.Timer}
		g.timers.start(id, g.timerStartLocked(id).Add(time.Duration(e.N)*time.Millisecond))
	case lockfsm.TimerStopped:
		g.timers.stop(lockfsm.TimerID{Session: e.Session, RequestSeq: e.RequestSeq, Kind: e.Timer})
	case lockfsm.Halted: // the entry needs a feature level (log format version) that this build lacks
		reason := g.Machine.HaltedLocked()
		g.local.Manager.FailLocked(reason)
	case lockfsm.LevelRaised:
		if g.IsReady() { // during replay, the change may be old
			g.local.Log.Log(g.local.Ctx, proc.InfoIf(g.Index == shard.FirstGroup), "feature level raised", "level", e.N)
		}
	case lockfsm.ClientRegistered: // a remote client was registered, or rejected if e.Cause is set
		if e.Cause == 0 { // registration starts the client's lease, like a renewal
			g.leaseMonitor.Renewed(e.Session.Replica, e.Session.Epoch, 0 /* renewal number */, g.local.Clock.Now())
			g.addLeaseToLookaheadLocked(e.Session)
		}
	case lockfsm.ClientForgotten: // a remote client was removed; e.Session.Replica is that client's number
		g.leaseMonitor.Forgotten(e.Session.Replica)
	}
}

// resyncAfterSnapshot resynchronizes watchers, leases, timers, observers and pending calls with the state after a
// snapshot has replaced entries whose effects this replica never saw. The caller must hold the state machine's lock.
func (g *Group) resyncAfterSnapshot() {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	g.RecordApplyTimeLocked()
	state := g.Machine.ViewLocked()
	if g.Machine.WatchedLocked() {
		g.changes.invalidate()
	}
	for p := range state.Registry().Processes() {
		g.leaseMonitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.local.Clock.Now())
	}
	g.expiryLookahead = expiryLookahead{} // discard the cached time before which no lease expires
	g.reloadSlotGrantsLocked(state)
	g.timers.reconcile(state.Timers(), g.local.Clock.Now())
	for _, o := range g.local.observers {
		o.StateReplaced(g.Index)
	}
	g.ReconcileLocked() // updates the session manager's sessions and pending calls
}
