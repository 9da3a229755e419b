package fast

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// The fast tier grants locks from memory. Its names are partitioned into slots, and one replica, the owner, serves each
// slot. The other replicas are clients of the slot. Such a client is bound to the current incarnation (run) of its
// replica, so that the owner can expire the client as soon as that replica restarts.

// restartedClients returns an expiry for each client of a slot whose replica has restarted since the client was bound.
// This is safe because only one process at a time can open a data directory: the earlier process has exited and uses no
// lock. slotTable is the in-memory lock table of that one slot. The log of raftGroup records the restarts.
func restartedClients(slotTable, raftGroup *local.Group) (expiries []sessions.Expiry) {
	var bound []wire.ClientBinding
	slotTable.Machine.View(func(state lockfsm.View) { bound = state.ClientBindings() })
	raftGroup.Machine.View(func(state lockfsm.View) {
		bound = slices.DeleteFunc(bound, func(b wire.ClientBinding) bool {
			boundIncarnation := b.HostProcess
			// Present returns the ID of the process that is now registered under a replica ID or client number.
			currentIncarnation := state.Registry().Present(boundIncarnation.Replica)
			return currentIncarnation.Epoch <= boundIncarnation.Epoch // each restart raises the epoch
		})
	})
	slotTable.Machine.View(func(state lockfsm.View) {
		for _, b := range bound {
			if p := state.Registry().Process(b.Client, state.Registry().Present(b.Client).Epoch); p != nil {
				clientNumber, lastRenewalSeq := p.Replica, p.Renewal // a client's number takes the place of a replica ID
				// An expiry ends the sessions whose TTL is at most the given one, so MaxTTL selects them all.
				expiries = append(expiries, sessions.Expiry{Replica: clientNumber, Epoch: p.Epoch, Renewal: lastRenewalSeq, TTL: wire.MaxTTL})
			}
		}
	})
	return expiries
}
