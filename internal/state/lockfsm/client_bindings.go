package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bindClient records that a client of this fast-tier slot runs in the process host. host consists of a replica ID and
// an epoch, which identifies one run of that replica. So the client's sessions can be ended as soon as the replica
// restarts. client.Replica holds the client number, not a replica ID.
//
// A slot is a partition of the lock names. One replica, its owner, serves it from an in-memory FSM instead of through
// Raft. Every process that uses the slot is a client of the owner, even if it runs a replica itself.
func (f *FSM) bindClient(client, host sessions.ID) {
	if f.isLiveClient(client) {
		f.replicaOfClient[client.Replica] = host
	}
}

// ClientBindings returns what bindClient has recorded, sorted by client number.
func (v View) ClientBindings() (all []wire.ClientBinding) {
	for _, client := range slices.Sorted(maps.Keys(v.f.replicaOfClient)) {
		all = append(all, wire.ClientBinding{Client: client, HostProcess: v.f.replicaOfClient[client]})
	}
	return all
}
