package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bind records the replica incarnation (one run of a replica's process) in which a client of a fast-tier slot runs. A
// slot is a partition of the lock names that one replica, its owner, serves without the log. The owner ends the
// client's sessions when the client's replica restarts.
func (f *FSM) bind(client, parent sessions.ID) {
	if f.isClient(client) {
		f.parents[client.Replica] = parent
	}
}

// Bindings returns the clients that run inside replicas, sorted by client number.
func (v View) Bindings() (all []wire.ClientBinding) {
	for _, client := range slices.Sorted(maps.Keys(v.f.parents)) {
		all = append(all, wire.ClientBinding{Client: client, Parent: v.f.parents[client]})
	}
	return all
}
