package discovery

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// maxNamedReplicas leaves room for former members, which the history of member changes still shows.
const maxNamedReplicas = 128

// hostnames holds the names under which operators see the instances. No decision depends on them.
type hostnames struct {
	mu        sync.Mutex // acquired last; guards the fields below
	byAddress map[string]report.Label
	cluster   *report.Cluster // the one that the instance follows, or else has last heard of
	byReplica map[uint64]namedAddress
}

func newHostnames() *hostnames { return &hostnames{byAddress: make(map[string]report.Label)} }

type namedAddress struct {
	report.Label
	address string
}

// at returns the label of the instance at address, or the zero value.
func (n *hostnames) at(address string) report.Label {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.byAddress[address]
}

// ofReplica returns the instance that hosts or has hosted a replica, or the zero value.
func (n *hostnames) ofReplica(id uint64) namedAddress {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.byReplica[id]
}

// lastCluster returns the cluster whose replicas are named, or nil.
func (n *hostnames) lastCluster() *report.Cluster {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster
}

// learn takes in the names in a report, which may be the instance's own. followed is the instance's cluster, or nil.
func (n *hostnames) learn(r *report.Report, followed *report.Cluster, ownAddress string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.byAddress[r.Address] = r.Label.Clean()
	c := cmp.Or(followed, r.Cluster)
	if !r.Follows(c) {
		return
	}
	if !c.Is(n.cluster) {
		n.byReplica = make(map[uint64]namedAddress)
	}
	n.cluster = c
	for _, m := range r.Cluster.Members {
		known := n.byReplica[m.ID]
		l := cmp.Or(known.Label, r.Labels[m.ID].Clean(), n.byAddress[m.Address])
		if r.Hosts(c, m.ID) {
			l = n.byAddress[r.Address]
		} else if r.HasQuorum() { // only the leader hears every member
			l = cmp.Or(r.Labels[m.ID].Clean(), l)
		}
		n.byReplica[m.ID] = namedAddress{l, cmp.Or(m.Address, known.address)}
		if l != known.Label && m.Address != ownAddress && m.Address != r.Address { // an old name must not replace that of a successor
			n.byAddress[m.Address] = l
		}
		if len(n.byReplica) > maxNamedReplicas {
			former := slices.DeleteFunc(slices.Sorted(maps.Keys(n.byReplica)), r.Cluster.HasMember)
			delete(n.byReplica, append(former, m.ID)[0])
		}
	}
}

// keepOnly drops the labels of the addresses that are not needed.
func (n *hostnames) keepOnly(isNeeded func(address string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.byAddress, func(address string, _ report.Label) bool { return !isNeeded(address) })
}

// nameOf names the instance at address in a message. The caller may hold any lock.
func (in *Instance) nameOf(address string) string { return in.names.at(address).At(address) }

// NameOfReplica is like nameOf for the instance that hosts or has hosted a replica. It returns "" if that is unknown.
func (in *Instance) NameOfReplica(id uint64) string {
	n := in.names.ofReplica(id)
	return n.At(n.address)
}

// refreshNamesLocked updates the own label, and drops those that are neither listed, nor in contact, nor a member's.
func (in *Instance) refreshNamesLocked() {
	if in.cfg.Client.Keys != nil {
		keys := in.cfg.Client.Keys()
		in.state.Label.Key = keys[len(keys)-1]
	}
	members := in.state.Sightings.Addresses()
	in.names.keepOnly(func(address string) bool {
		return address == in.state.Address() || in.contacts[address] != nil || in.state.List.Has(address) || slices.Contains(members, address)
	})
}
