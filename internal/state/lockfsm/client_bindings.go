package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bindClient records that a client of this fast-tier slot is really a replica's process, and which incarnation (run) of
// that process it is. The slot's owner ends the client's sessions when that replica restarts.
//
// A slot is a partition of the lock names. One replica, its owner, serves it from an in-memory FSM instead of through
// Raft, and the processes that use the slot are its clients.
func (f *FSM) bindClient(client, host sessions.ID) {
	if f.isLiveClient(client) {
		f.clientHosts[client.Replica] = host // in the ID of a client, Replica is the client number
	}
}

// Bindings returns what bindClient has recorded, sorted by client number.
func (v View) Bindings() (all []wire.ClientBinding) {
	for _, client := range slices.Sorted(maps.Keys(v.f.clientHosts)) {
		all = append(all, wire.ClientBinding{Client: client, Parent: v.f.clientHosts[client]})
	}
	return all
}
