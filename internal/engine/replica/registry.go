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
	book       *peer.Book        // what they said themselves
	initial    map[uint64]string // from the first start
	listed     []string          // Options.Peers

	moved chan struct{} // has a token when the membership may have changed
	added chan struct{} // has a token when a member was added

	mu    sync.RWMutex
	left  map[uint64]bool            // shards from which this replica knows that it was removed
	known map[raftio.NodeInfo]string // a group's replica to the engine's name of its address
	turn  map[uint64]int             // which of a replica's addresses is tried
	found map[uint64]string          // at which listed address a replica answered, until it greets
}

var (
	_ config.NodeRegistryFactory = (*registry)(nil)
	_ raftio.INodeRegistry       = (*registry)(nil)
)

// Create hands itself to the engine.
func (a *registry) Create(string, uint64, config.TargetValidator) (raftio.INodeRegistry, error) {
	return a, nil
}

func (a *registry) Close() error { return nil }

// Add is called for each member, and for each message that arrives.
func (a *registry) Add(shard, replica uint64, _ string) {
	key := raftio.GetNodeInfo(shard, replica)
	a.mu.RLock()
	_, ok := a.known[key]
	a.mu.RUnlock()
	if ok {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.known[key] = strconv.FormatUint(replica, 10)
	proc.Signal(a.moved)
	proc.Signal(a.added)
}

// Remove is called when another's removal from a shard is applied.
func (a *registry) Remove(shard, replica uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.known, raftio.GetNodeInfo(shard, replica))
	proc.Signal(a.moved)
}

// RemoveShard is called when this replica's own removal from a shard is applied.
func (a *registry) RemoveShard(shard uint64) {
	a.mu.Lock()
	maps.DeleteFunc(a.known, func(key raftio.NodeInfo, _ string) bool { return key.ShardID == shard })
	a.mu.Unlock()
	a.markLeft(shard)
}

// markLeft records a removal that a peer has reported, and that the engine may never apply.
func (a *registry) markLeft(shard uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.left[shard] = true
	proc.Signal(a.moved)
}

// leaves is how many shards this replica was removed from.
func (a *registry) leaves() int {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return len(a.left)
}

func (a *registry) hasLeft(shard uint64) bool {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.left[shard]
}

// located returns the members of any shard, voters or not, whose address is known, and whether that is all of them.
func (a *registry) located() (members []uint64, complete bool) {
	a.mu.RLock()
	all := make(map[uint64]bool)
	for key := range a.known {
		all[key.ReplicaID] = true
	}
	a.mu.RUnlock()
	complete = true
	for id := range all {
		switch {
		case a.book.Removed(id): // a snapshot can skip its removal, so that Remove is never called
		case len(a.candidates(id)) == 0:
			complete = false
		default:
			members = append(members, id)
		}
	}
	return members, complete
}

// Resolve returns the engine's name of the address and of the queue to it.
func (a *registry) Resolve(shard, replica uint64) (address, queue string, err error) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	name, ok := a.known[raftio.GetNodeInfo(shard, replica)]
	if !ok {
		return "", "", fmt.Errorf("quorumlock: replica %d is unknown", replica)
	}
	return name, name, nil
}

// Address returns where to dial replica next, or "".
func (a *registry) Address(replica uint64) string {
	all := a.candidates(replica)
	if len(all) == 0 {
		return ""
	}
	a.mu.RLock()
	defer a.mu.RUnlock()
	return all[a.turn[replica]%len(all)]
}

// Failed has the next address of replica tried. Which one holds cannot be known:
// the replica may have moved since Members was written, or since it was heard.
func (a *registry) Failed(replica uint64, addr string) {
	if a.Address(replica) != addr {
		return // it is another's turn already
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.turn[replica]++
}

func (a *registry) candidates(replica uint64) []string {
	if len(a.listed) == 0 {
		return distinct(a.contacts[replica], a.configured[replica], a.book.Address(replica), a.initial[replica])
	}
	// A former address is probably another replica's by now, whose refusal would delay the next try.
	recorded := cmp.Or(a.book.Address(replica), a.configured[replica], a.initial[replica])
	a.mu.RLock()
	defer a.mu.RUnlock()
	return distinct(a.found[replica], recorded)
}

// find notes where replicas have answered, and returns those that are not recorded there.
func (a *registry) find(at map[uint64]string) (moved []uint64) {
	at = maps.Clone(at)
	maps.DeleteFunc(at, func(id uint64, address string) bool { return hostport.Same(a.book.Address(id), address) })
	a.mu.Lock()
	defer a.mu.Unlock()
	a.found = at
	for id := range at {
		delete(a.turn, id)
	}
	return ids(at)
}

// greeted forgets where a replica was found: it has said where it is.
func (a *registry) greeted(replica uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.found, replica)
}

// told are the addresses of replica by whose hosts its certificate is judged:
// never what it said itself, or whoever has a certificate could be any replica.
func (a *registry) told(replica uint64) []string {
	if len(a.listed) > 0 { // any id may come to any of them
		return a.listed
	}
	return distinct(a.contacts[replica], a.configured[replica], a.initial[replica])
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

// shown is the address of replica for people: where it said itself that it is.
func (a *registry) shown(replica uint64) string {
	if addr := a.book.Address(replica); addr != "" {
		return addr
	}
	return a.Address(replica)
}
