package discovery

import (
	"net"
	"strings"
	"sync"
)

// rootedHosts has the listed hosts that were written with a trailing dot. An address is compared without the dot, but a
// lookup would then try the search domains. It is safe for concurrent use.
type rootedHosts struct{ hosts sync.Map }

// record takes in an answer of Discover.
func (r *rootedHosts) record(answer []string) {
	for _, address := range answer {
		host, _, _ := net.SplitHostPort(address)
		if name, isRooted := strings.CutSuffix(strings.ToLower(host), "."); isRooted {
			r.hosts.Store(name, nil)
		}
	}
}

// forget drops the host of an address that has left the list.
func (r *rootedHosts) forget(address string) {
	host, _, _ := net.SplitHostPort(address)
	r.hosts.Delete(host)
}

// asListed returns host with the trailing dot that an answer gave it, if any.
func (r *rootedHosts) asListed(host string) string {
	if _, isRooted := r.hosts.Load(host); isRooted {
		return host + "."
	}
	return host
}
