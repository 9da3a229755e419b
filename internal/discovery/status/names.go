package status

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// maxNamedReplicas leaves room for former members, which the history of member changes still shows.
const maxNamedReplicas = 128

// Names holds the names under which operators see the instances. It is safe for concurrent use, and the caller may hold any lock.
type Names struct {
	mu        sync.Mutex // acquired last; guards the fields below
	byAddress map[string]report.Label
	cluster   *report.Cluster // the one that the instance follows, or else has last heard of
	byReplica map[uint64]namedAddress
}

// NewNames returns the names of an instance that has heard of no other.
func NewNames() *Names { return &Names{byAddress: make(map[string]report.Label)} }

type namedAddress struct {
	report.Label
	address string
}

// at returns the label of the instance at address, or the zero value.
func (n *Names) at(address string) report.Label {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.byAddress[address]
}

// hostOf returns the instance that hosts or has hosted a replica, or the zero value.
func (n *Names) hostOf(id uint64) namedAddress {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.byReplica[id]
}

// lastCluster returns the cluster whose replicas are named, or nil.
func (n *Names) lastCluster() *report.Cluster {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster
}

// Learn takes in the names in a report, which may be the instance's own. followed is the instance's cluster, or nil.
func (n *Names) Learn(r *report.Report, followed *report.Cluster, ownAddress string) {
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
func (n *Names) keepOnly(isNeeded func(address string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.byAddress, func(address string, _ report.Label) bool { return !isNeeded(address) })
}

// Of names the instance at address in a message.
func (n *Names) Of(address string) string { return n.at(address).At(address) }

// OfReplica is like Of for the instance that hosts or has hosted a replica. It returns "" if that is unknown.
func (n *Names) OfReplica(id uint64) string {
	host := n.hostOf(id)
	return host.At(host.address)
}

// Labels returns the labels of the members of c, by replica ID.
func (n *Names) Labels(c *report.Cluster) map[uint64]report.Label {
	labels := make(map[uint64]report.Label)
	for _, m := range c.Members {
		labels[m.ID] = n.hostOf(m.ID).Label
	}
	return labels
}

// Prune drops the labels of the addresses that are neither listed, nor in contact, nor a member's.
func (n *Names) Prune(s *state.State) {
	members := s.Sightings.Addresses()
	n.keepOnly(func(address string) bool {
		return address == s.Address() || s.Peers[address] != nil || s.List.Has(address) || slices.Contains(members, address)
	})
}
