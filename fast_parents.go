package quorumlock

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bindLevel is the lowest feature level that knows wire.Bind.
const bindLevel = 10

// noteLevelLocked notes the feature level for bindLocked, which may not take the state machine's lock. That lock and n.mu are held.
func (g *group) noteLevelLocked() {
	if t := g.n.fast; t != nil && g.fsm.viewLocked().Level() >= bindLevel && !t.binds.Swap(true) {
		for slot := range t.using { // their sessions were opened before an upgrade
			if c := t.using[slot].Load(); c != nil && g.n.failed == nil {
				g.n.loops.Go(c.groups[0].bind)
			}
		}
	}
}

// orphans returns the expiries of those clients of a slot whose replica has started again. The directory is locked, so the
// former process is gone, and relies on nothing.
func (g *group) orphans(strict *group) (over []sessions.Expiry) {
	var bound []wire.Binding
	g.fsm.view(func(state lockfsm.View) { bound = state.Bindings() })
	strict.fsm.view(func(state lockfsm.View) {
		bound = slices.DeleteFunc(bound, func(b wire.Binding) bool { return state.Registry().Present(b.Parent.Replica).Epoch <= b.Parent.Epoch })
	})
	g.fsm.view(func(state lockfsm.View) {
		for _, b := range bound {
			if p := state.Registry().Process(b.Client, state.Registry().Present(b.Client).Epoch); p != nil {
				over = append(over, sessions.Expiry{Replica: p.Replica, Epoch: p.Epoch, Renewal: p.Renewal, TTL: wire.MaxTTL})
			}
		}
	})
	return over
}
