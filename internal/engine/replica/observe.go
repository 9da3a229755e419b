package replica

import (
	"maps"
	"slices"
	"time"
)

// RoundTrip implements raft.Host. It returns the measured round-trip time to a group's leader or, on the leader, to a
// quorum.
func (r *Replica) RoundTrip(group int) time.Duration { return r.shards[group].roundTrip() }

// Warnings implements raft.Host. It lists peers from other clusters, and snapshot transfers, which mean that a replica
// is behind.
func (r *Replica) Warnings() []string {
	return append(r.peers.ForeignPeers(), r.transport.snapshots.describeProgress(r.id, r.electionTimeout)...)
}

func (r *Replica) PeerFeatureLevels() map[uint64]byte { return r.peers.Levels() }

func (r *Replica) Zone(replica uint64) string {
	if replica == r.id {
		return r.self.Zone
	}
	return r.registry.store.Zone(replica)
}

func (r *Replica) ElectionTimeouts() map[uint64]time.Duration {
	all := r.peers.ElectionTimeouts()
	maps.DeleteFunc(all, func(id uint64, _ time.Duration) bool { return r.registry.store.Removed(id) })
	return all
}

func (r *Replica) Addresses() map[uint64]string {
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

// PendingWrite implements raft.Host. It returns how long a write to the log or to a metadata file has been in progress,
// or 0.
func (r *Replica) PendingWrite() time.Duration {
	return max(r.transport.logStore.PendingWrite(), r.metadataWriteTimer.pending(r.awaitMetadataWrites))
}
