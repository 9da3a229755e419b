package replica

import (
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Observe implements raft.Host.
func (r *Replica) Observe() raft.Observation {
	view := r.liveness()
	o := raft.Observation{
		Voters: r.shards[0].Members(), Contacts: make(map[uint64]raft.Contact), Unreachable: view.stillUnreachable(), Addresses: r.addresses(),
		Zones: make(map[uint64]string), ElectionTimeouts: r.peers.ElectionTimeouts(), FeatureLevels: r.peers.Levels(),
		Warnings: slices.Concat(r.peers.ForeignPeers(), r.transport.snapshots.describeProgress(r.id, r.electionTimeout), r.volume.warnings()),
	}
	for id := range o.Voters {
		o.Contacts[id] = view.contact(id)
	}
	for id := range o.Addresses {
		o.Zones[id] = r.registry.store.Zone(id)
	}
	o.Zones[r.id] = r.self.Zone
	maps.DeleteFunc(o.ElectionTimeouts, func(id uint64, _ time.Duration) bool { return r.registry.store.Removed(id) })
	return o
}

// Lag implements raft.Host.
func (r *Replica) Lag() raft.Lag {
	pending := max(r.transport.logStore.PendingWrite(), r.registry.store.PendingWrite(), r.dir.PendingWrite())
	return raft.Lag{
		PendingWrite:   pending,
		AwaitsSnapshot: r.transport.snapshotNotices.keepArriving(r.electionTimeout),
		Delays:         r.delays.all(),
		Progress:       r.catchUp.progress() + r.transport.catchUp.progress(),
	}
}

func (r *Replica) addresses() map[uint64]string {
	all := make(map[uint64]string)
	for _, id := range slices.Concat(sortedIDs(r.registry.store.Addresses()), r.otherInitialMembers()) {
		all[id] = r.registry.displayAddress(id)
	}
	return all
}

// DiskIDs implements raft.Host. seen holds this replica's disk ID and those from its own handshakes. bound holds the
// bindings in the log, except for removed replicas.
func (r *Replica) DiskIDs() (seen, bound map[uint64][16]byte) {
	seen, bound = make(map[uint64][16]byte), make(map[uint64][16]byte)
	for id, s := range r.registry.store.SeenDisks() {
		seen[id] = s
	}
	for id, s := range r.registry.store.Bindings() {
		if !r.registry.store.Removed(id) {
			bound[id] = s
		}
	}
	seen[r.id] = r.self.DiskID
	return seen, bound
}
