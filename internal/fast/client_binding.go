package fast

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// levelForClientBindings is the lowest feature level (log format version) that supports wire.BindClient. That command binds the client of
// a slot (a partition of the fast tier) to the incarnation (current run) of the replica that hosts the client, so that
// the slot's owner can expire the client as soon as the replica restarts.
const levelForClientBindings = 10

// OnLevelLocked binds the slot clients to this incarnation once the cluster reaches levelForClientBindings. The clients cannot check
// the level themselves, since they must not take the state machine's lock. The caller must hold that lock and Env.Mu.
func (ow *Owner) OnLevelLocked(level byte) {
	if level < levelForClientBindings || ow.canBind.Swap(true) || ow.local.ErrLocked() != nil {
		return
	}
	for c := range ow.activeClients { // these clients were opened below levelForClientBindings
		ow.local.Goroutines.Go(c.Manager.Bind)
	}
}

// restartedClients returns an expiry for each client in the slot's group g whose replica has restarted since it was
// bound. This is safe because only one process at a time can open a data directory: the earlier process has exited and
// uses no lock. strict is the Raft group whose log records the restarts.
func restartedClients(g, strict *local.Group) (expiries []sessions.Expiry) {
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
				expiries = append(expiries, sessions.Expiry{Replica: p.Replica, Epoch: p.Epoch, Renewal: p.Renewal, TTL: wire.MaxTTL})
			}
		}
	})
	return expiries
}
