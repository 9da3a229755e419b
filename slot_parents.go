package quorumlock

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bindLevel is the lowest feature level that knows wire.Bind.
const bindLevel = 10

// bindLocked tells the owner of a slot in which incarnation of a replica this client of the slot lives. It goes with each
// opening of a session, since the slot may have a new table, or the client a new number. n.mu is held.
func (g *group) bindLocked() {
	if whole := g.n.opts.whole; whole != nil && whole.up == nil && whole.fast.binds.Load() {
		g.proposer.say(wire.Command{Op: wire.Bind, More: &wire.More{Who: whole.self}})
	}
}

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

func (g *group) bind() {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.bindLocked()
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
