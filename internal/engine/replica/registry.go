package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A registry maps replica IDs to network addresses, and serves as dragonboat's node registry. Dragonboat sees only a
// replica's ID as its address, so that the replica can move.
type registry struct {
	deployment     raft.Deployment
	membersOption  map[uint64]string // Options.Members: the configured addresses of the initial members
	contactsOption map[uint64]string // Options.Contacts: current addresses of members, which a joining replica dials first
	store          *peer.Store       // the peer store, which has the advertised addresses
	storedMembers  map[uint64]string // the addresses of the initial members that the data directory has saved
	peersOption    []string          // Options.Peers: addresses without IDs, at which replicas are discovered by probing

	// isLastLeader reports whether this replica is the last known leader of a shard. A leader steps down before RemoveShard.
	isLastLeader    func(shard uint64) bool
	removedAsLeader atomic.Bool // set if this replica has applied its own removal from a shard that it led

	membershipChanged chan struct{}  // signaled when the membership may have changed
	memberAdded       chan struct{}  // signaled when a member was added
	changed           proc.Broadcast // notified when the members or a leader may have changed

	mu           sync.RWMutex
	removedFrom  map[uint64]bool            // shards (Raft groups) from which this replica is known to be removed
	known        map[raftio.NodeInfo]string // each group's members, with the address that dragonboat sees
	addressIndex map[uint64]int             // by replica, the index of the candidate address to dial next
	discovered   map[uint64]string          // where in Options.Peers a replica responded; kept until its handshake
}

var (
	_ config.NodeRegistryFactory = (*registry)(nil)
	_ raftio.INodeRegistry       = (*registry)(nil)
)

// Create implements config.NodeRegistryFactory by returning r.
func (r *registry) Create(string, uint64, config.TargetValidator) (raftio.INodeRegistry, error) {
	return r, nil
}

func (r *registry) Close() error { return nil }

// messageSource is the source address of all incoming messages, by which Add tells them from membership changes.
const messageSource = "peer"

// Add is called by dragonboat for each member that is added or promoted, and for each incoming message.
func (r *registry) Add(shard, replica uint64, address string) {
	key := raftio.GetNodeInfo(shard, replica)
	r.mu.RLock()
	_, isKnown := r.known[key]
	r.mu.RUnlock()
	if isKnown {
		if address != messageSource {
			r.signalChange()
		}
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known[key] = strconv.FormatUint(replica, 10)
	r.signalChange()
	proc.Signal(r.memberAdded)
}

// Remove is called by dragonboat when it applies a peer's removal from a shard.
func (r *registry) Remove(shard, replica uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.known, raftio.GetNodeInfo(shard, replica))
	r.signalChange()
}

// RemoveShard is called by dragonboat when it applies this replica's removal from a shard.
func (r *registry) RemoveShard(shard uint64) {
	if r.isLastLeader(shard) {
		// Dragonboat may not have sent the commit of this removal yet, and it must still resolve the followers then.
		r.removedAsLeader.Store(true)
	} else {
		r.mu.Lock()
		maps.DeleteFunc(r.known, func(key raftio.NodeInfo, _ string) bool { return key.ShardID == shard })
		r.mu.Unlock()
	}
	r.markSelfRemovedFrom(shard)
}

// markSelfRemovedFrom records this replica's removal from a shard. It is also called when a peer reports the removal,
// which dragonboat may never apply locally.
func (r *registry) markSelfRemovedFrom(shard uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removedFrom[shard] = true
	r.signalChange()
}

func (r *registry) signalChange() {
	proc.Signal(r.membershipChanged)
	r.changed.Notify()
}

// size returns the sum of the groups' numbers of members.
func (r *registry) size() (n int) {
	r.mu.RLock()
	known := slices.Collect(maps.Keys(r.known))
	r.mu.RUnlock()
	for _, member := range known {
		if !r.store.Removed(member.ReplicaID) {
			n++
		}
	}
	return n
}

// removedCount returns the number of shards from which this replica was removed.
func (r *registry) removedCount() int {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.removedFrom)
}

func (r *registry) isRemovedFrom(shard uint64) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.removedFrom[shard]
}

// membersWithAddress returns the members whose address is known, voting or not, across all shards. complete reports
// whether every member's address is known.
func (r *registry) membersWithAddress() (members []uint64, complete bool) {
	r.mu.RLock()
	all := make(map[uint64]bool)
	for key := range r.known {
		all[key.ReplicaID] = true
	}
	r.mu.RUnlock()
	complete = true
	for id := range all {
		switch {
		case r.store.Removed(id): // still in r.known if this replica learned of the removal from a snapshot
		case len(r.candidates(id)) == 0:
			complete = false
		default:
			members = append(members, id)
		}
	}
	return members, complete
}

// Resolve returns the replica's ID as both its address and the key of dragonboat's send queue.
func (r *registry) Resolve(shard, replica uint64) (address, queue string, err error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	name, ok := r.known[raftio.GetNodeInfo(shard, replica)]
	if !ok {
		return "", "", fmt.Errorf("quorumlock: replica %d is unknown", replica)
	}
	return name, name, nil
}

// Address returns the address at which to dial replica next, or "".
func (r *registry) Address(replica uint64) string {
	all := r.candidates(replica)
	if len(all) == 0 {
		return ""
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return all[r.addressIndex[replica]%len(all)]
}

// Failed records that dialing addr failed, and advances to the replica's next candidate address. Any candidate may be
// the right one, since the replica may have moved after Options.Members was configured or after its last handshake.
func (r *registry) Failed(replica uint64, addr string) {
	if r.Address(replica) != addr {
		return // another caller has already advanced
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addressIndex[replica]++
}

// candidates returns the addresses at which a replica may be running, in the order in which to try them.
func (r *registry) candidates(replica uint64) []string {
	if r.deployment != raft.WithPeers {
		return distinct(r.contactsOption[replica], r.membersOption[replica], r.store.Address(replica), r.storedMembers[replica])
	}
	// Use only the most recent of the recorded addresses. The older ones probably belong to other replicas by now,
	// whose rejections would delay the next attempt.
	recorded := cmp.Or(r.store.Address(replica), r.membersOption[replica], r.storedMembers[replica])
	r.mu.RLock()
	defer r.mu.RUnlock()
	return distinct(r.discovered[replica], recorded)
}

// setDiscovered records the addresses at which replicas responded to discovery, and returns the replicas for which the
// peer store has a different address.
func (r *registry) setDiscovered(at map[uint64]string) (moved []uint64) {
	at = maps.Clone(at)
	maps.DeleteFunc(at, func(id uint64, address string) bool { return hostport.Same(r.store.Address(id), address) })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.discovered = at
	for id := range at {
		delete(r.addressIndex, id)
	}
	return sortedIDs(at)
}

// clearDiscoveredAddress is called once a replica has advertised its address in a handshake.
func (r *registry) clearDiscoveredAddress(replica uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.discovered, replica)
}

// trustedAddresses returns the addresses that the operator has supplied for a replica, against which its TLS
// certificate is verified. They exclude the address that the replica itself advertised; otherwise any certificate
// holder could impersonate any replica.
func (r *registry) trustedAddresses(replica uint64) []string {
	if r.deployment == raft.WithPeers { // any replica may run at any listed address
		return r.peersOption
	}
	return distinct(r.contactsOption[replica], r.membersOption[replica], r.storedMembers[replica])
}

func distinct(addrs ...string) []string {
	var all []string
	for _, addr := range addrs {
		if addr != "" && !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}

// displayAddress returns the address to show to users, preferring the one that the replica advertised.
func (r *registry) displayAddress(replica uint64) string {
	return cmp.Or(r.store.Address(replica), r.Address(replica))
}
