package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bindClient records which replica a client of this fast-tier slot runs in. The replica's ID includes its incarnation
// (run), so the client's sessions can be ended as soon as the replica restarts.
//
// A slot is a partition of the lock names. One replica, its owner, serves it from an in-memory FSM instead of through
// Raft. Every process that uses the slot is a client of the owner, even if it runs a replica itself.
func (f *FSM) bindClient(client, replica sessions.ID) {
	if f.isLiveClient(client) {
		f.replicaOfClient[client.Replica] = replica // in the ID of a client, Replica is the client number
	}
}

// ClientBindings returns what bindClient has recorded, sorted by client number.
func (v View) ClientBindings() (all []wire.ClientBinding) {
	for _, client := range slices.Sorted(maps.Keys(v.f.replicaOfClient)) {
		all = append(all, wire.ClientBinding{Client: client, HostProcess: v.f.replicaOfClient[client]})
	}
	return all
}
