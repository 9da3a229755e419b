package discovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// maxNamedReplicas leaves room for former members, which the history of member changes still shows.
const maxNamedReplicas = 128

// hostnames holds the names under which operators see the instances. No decision depends on them.
type hostnames struct {
	own string // Options.Host, or the hostname; immutable

	mu        sync.Mutex // acquired last; writers also hold Instance.mu, so either is enough to read
	byAddress map[string]string
	cluster   *cluster // to which the replica IDs belong
	byReplica map[uint64]namedAddress
}

type namedAddress struct{ host, address string }

// String includes the address, since the instances on one machine share a hostname.
func (n namedAddress) String() string {
	if n.host == "" {
		return peer.Printable(n.address)
	}
	return fmt.Sprintf("%s (%s)", n.host, peer.Printable(n.address))
}

// cleanHost makes a name printable, and at most as long as DNS allows.
func cleanHost(host string) string { return fmt.Sprintf("%.253s", peer.Printable(host)) }

// nameOf names the instance at address in a message. The caller may hold any lock.
func (in *Instance) nameOf(address string) string {
	in.names.mu.Lock()
	defer in.names.mu.Unlock()
	return namedAddress{in.names.byAddress[address], address}.String()
}

// nameOfReplica is like nameOf for the instance that hosts or has hosted a replica. It returns "" if that is unknown.
func (in *Instance) nameOfReplica(id uint64) string {
	in.names.mu.Lock()
	defer in.names.mu.Unlock()
	return in.names.byReplica[id].String()
}

// learnNamesLocked takes in the names in a report, which may be the instance's own.
func (in *Instance) learnNamesLocked(r *report) {
	n := &in.names
	n.mu.Lock()
	defer n.mu.Unlock()
	n.byAddress[r.Address] = cleanHost(r.Host)
	if c := cmp.Or(in.following.cluster, r.Cluster); !r.follows(c) {
		return
	} else if !c.is(n.cluster) {
		n.cluster, n.byReplica = c, make(map[uint64]namedAddress)
	}
	for _, m := range r.Cluster.Members {
		known := n.byReplica[m.ID]
		host := cmp.Or(cleanHost(r.Hosts[m.ID]), known.host, n.byAddress[m.Address])
		if r.hosts(r.Cluster, m.ID) {
			host = n.byAddress[r.Address]
		}
		n.byReplica[m.ID] = namedAddress{host, cmp.Or(m.Address, known.address)}
		if c := in.contacts[m.Address]; m.Address != in.address && (c == nil || c.report == nil) { // an instance's own word counts more
			n.byAddress[m.Address] = host
		}
		if len(n.byReplica) > maxNamedReplicas {
			former := slices.DeleteFunc(slices.Sorted(maps.Keys(n.byReplica)), r.Cluster.hasMember)
			delete(n.byReplica, append(former, m.ID)[0])
		}
	}
}

// memberHostsLocked returns the names of c's members for a report.
func (in *Instance) memberHostsLocked(c *cluster) map[uint64]string {
	hosts := make(map[uint64]string)
	for _, m := range c.Members {
		hosts[m.ID] = in.names.byReplica[m.ID].host
	}
	return hosts
}

// forgetNamesLocked drops the names of the addresses that are neither listed, nor in contact, nor a member's.
func (in *Instance) forgetNamesLocked() {
	in.names.mu.Lock()
	defer in.names.mu.Unlock()
	members := in.sightings.addresses()
	maps.DeleteFunc(in.names.byAddress, func(address, _ string) bool {
		return address != in.address && in.contacts[address] == nil && !in.list.has(address) && !slices.Contains(members, address)
	})
}
