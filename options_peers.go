package quorumlock

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// checkPeers reports invalid Peers, and options that cannot be combined with Peers.
func (o *Options) checkPeers(errorf func(string, ...any)) {
	for _, other := range []struct {
		name string
		set  bool
	}{{"ReplicaID", o.ReplicaID != 0}, {"Members", len(o.Members) > 0}, {"NonVoting", o.NonVoting}, {"Contacts", len(o.Contacts) > 0}} {
		if other.set {
			errorf("Peers and %s are both set: with Peers, replicas find each other and are assigned their IDs automatically. Remove %[1]s", other.name)
		}
	}
	if len(o.Peers) > MaxVoters {
		errorf("Peers has %d addresses: must be at most %d, one for each voter. Any additional process must connect as a client: see package remote", len(o.Peers), MaxVoters)
	}
	for i, address := range o.Peers {
		hostport.Check(errorf, fmt.Sprintf("Peers[%d]", i), address)
		if first := slices.IndexFunc(o.Peers, sameAddressAs(address)); first < i {
			errorf("Peers[%d] and Peers[%d] are the same address, %.300q and %.300q: each replica needs its own", first, i, o.Peers[first], address)
		}
	}
	if !slices.ContainsFunc(o.Peers, sameAddressAs(o.Address)) {
		errorf("Address %s is not among Peers: the list has all replicas, this one included", hostport.Quote(o.Address))
	}
}

// sameAddressAs returns a predicate that matches any spelling of address.
func sameAddressAs(address string) func(string) bool {
	return func(other string) bool { return hostport.Same(address, other) }
}
