package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A registry says where replicas are dialled. To the engine the address of a
// replica is its id, so that it may move.
type registry struct {
	configured map[uint64]string // from Options.Members
	contacts   map[uint64]string // from Options.Contacts
	store      *peer.Book        // what they said themselves
	initial    map[uint64]string // from the first start
	listed     []string          // Options.Peers

	membershipChanged chan struct{} // has a token when the membership may have changed
	memberAdded       chan struct{} // has a token when a member was added

	mu           sync.RWMutex
	removedFrom  map[uint64]bool            // shards from which this replica knows that it was removed
	known        map[raftio.NodeInfo]string // a group's replica to the engine's name of its address
	addressIndex map[uint64]int             // which of a replica's addresses is tried
	discovered   map[uint64]string          // at which listed address a replica answered, until it greets
}

var (
	_ config.NodeRegistryFactory = (*registry)(nil)
	_ raftio.INodeRegistry       = (*registry)(nil)
)

// Create hands itself to the engine.
func (r *registry) Create(string, uint64, config.TargetValidator) (raftio.INodeRegistry, error) {
	return r, nil
}

func (r *registry) Close() error { return nil }

// Add is called for each member, and for each message that arrives.
func (r *registry) Add(shard, replica uint64, _ string) {
	key := raftio.GetNodeInfo(shard, replica)
	r.mu.RLock()
	_, ok := r.known[key]
	r.mu.RUnlock()
	if ok {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known[key] = strconv.FormatUint(replica, 10)
	proc.Signal(r.membershipChanged)
	proc.Signal(r.memberAdded)
}

// Remove is called when another's removal from a shard is applied.
func (r *registry) Remove(shard, replica uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.known, raftio.GetNodeInfo(shard, replica))
	proc.Signal(r.membershipChanged)
}

// RemoveShard is called when this replica's own removal from a shard is applied.
func (r *registry) RemoveShard(shard uint64) {
	r.mu.Lock()
	maps.DeleteFunc(r.known, func(key raftio.NodeInfo, _ string) bool { return key.ShardID == shard })
	r.mu.Unlock()
	r.markRemoved(shard)
}

// markRemoved records a removal that a peer has reported, and that the engine may never apply.
func (r *registry) markRemoved(shard uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removedFrom[shard] = true
	proc.Signal(r.membershipChanged)
}

// removedCount is how many shards this replica was removed from.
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

// locatedMembers returns the members of any shard, voters or not, whose address is known, and whether that is all of them.
func (r *registry) locatedMembers() (members []uint64, complete bool) {
	r.mu.RLock()
	all := make(map[uint64]bool)
	for key := range r.known {
		all[key.ReplicaID] = true
	}
	r.mu.RUnlock()
	complete = true
	for id := range all {
		switch {
		case r.store.Removed(id): // a snapshot can skip its removal, so that Remove is never called
		case len(r.candidates(id)) == 0:
			complete = false
		default:
			members = append(members, id)
		}
	}
	return members, complete
}

// Resolve returns the engine's name of the address and of the queue to it.
func (r *registry) Resolve(shard, replica uint64) (address, queue string, err error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	name, ok := r.known[raftio.GetNodeInfo(shard, replica)]
	if !ok {
		return "", "", fmt.Errorf("quorumlock: replica %d is unknown", replica)
	}
	return name, name, nil
}

// Address returns where to dial replica next, or "".
func (r *registry) Address(replica uint64) string {
	all := r.candidates(replica)
	if len(all) == 0 {
		return ""
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return all[r.addressIndex[replica]%len(all)]
}

// Failed has the next address of replica tried. Which one holds cannot be known:
// the replica may have moved since Members was written, or since it was heard.
func (r *registry) Failed(replica uint64, addr string) {
	if r.Address(replica) != addr {
		return // it is another's turn already
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addressIndex[replica]++
}

func (r *registry) candidates(replica uint64) []string {
	if len(r.listed) == 0 {
		return distinct(r.contacts[replica], r.configured[replica], r.store.Address(replica), r.initial[replica])
	}
	// A former address is probably another replica's by now, whose refusal would delay the next try.
	recorded := cmp.Or(r.store.Address(replica), r.configured[replica], r.initial[replica])
	r.mu.RLock()
	defer r.mu.RUnlock()
	return distinct(r.discovered[replica], recorded)
}

// setDiscovered notes where replicas have answered, and returns those that are not recorded there.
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

// clearDiscovered forgets where a replica was found: it has said where it is.
func (r *registry) clearDiscovered(replica uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.discovered, replica)
}

// trustedAddresses are the addresses of replica by whose hosts its certificate is judged:
// never what it said itself, or whoever has a certificate could be any replica.
func (r *registry) trustedAddresses(replica uint64) []string {
	if len(r.listed) > 0 { // any id may come to any of them
		return r.listed
	}
	return distinct(r.contacts[replica], r.configured[replica], r.initial[replica])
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

// displayAddress is the address of replica for people: where it said itself that it is.
func (r *registry) displayAddress(replica uint64) string {
	if addr := r.store.Address(replica); addr != "" {
		return addr
	}
	return r.Address(replica)
}
