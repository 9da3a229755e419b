package fast

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bindLevel is the lowest feature level that knows wire.Bind.
const bindLevel = 10

// NoteLevelLocked has the clients of slots bind themselves to this incarnation, once the cluster has the feature level. They may
// not take the state machine's lock to see that. That lock and Env.Mu are held.
func (t *Owner) NoteLevelLocked(level byte) {
	if level < bindLevel || t.binds.Swap(true) || t.local.ErrLocked() != nil {
		return
	}
	for c := range t.clients { // their sessions were opened before an upgrade
		t.local.Goroutines.Go(c.Manager.Bind)
	}
}

// orphans returns the expiries of those clients of a slot whose replica has started again. The directory is locked, so the
// former process is gone, and relies on nothing.
func orphans(g, strict *local.Group) (over []sessions.Expiry) {
	var bound []wire.ClientBinding
	g.Machine.View(func(state lockfsm.View) { bound = state.Bindings() })
	strict.Machine.View(func(state lockfsm.View) {
		bound = slices.DeleteFunc(bound, func(b wire.ClientBinding) bool {
			return state.Registry().Present(b.Parent.Replica).Epoch <= b.Parent.Epoch
		})
	})
	g.Machine.View(func(state lockfsm.View) {
		for _, b := range bound {
			if p := state.Registry().Process(b.Client, state.Registry().Present(b.Client).Epoch); p != nil {
				over = append(over, sessions.Expiry{Replica: p.Replica, Epoch: p.Epoch, Renewal: p.Renewal, TTL: wire.MaxTTL})
			}
		}
	})
	return over
}
