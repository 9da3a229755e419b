package replica

import (
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// CheckPlaces reports what is wrong with the addresses of some replicas.
func CheckPlaces(fault func(string, ...any), field string, places map[uint64]string) {
	seen := make(map[string]uint64, len(places))
	for _, id := range ids(places) {
		addr := places[id]
		if id == 0 {
			fault("%s has replica id 0: ids must be positive", field)
		}
		hostport.Check(fault, fmt.Sprintf("%s[%d]", field, id), addr)
		if other, dup := seen[hostport.Canonical(addr)]; dup {
			how := fmt.Sprintf("the same address %q", addr)
			if places[other] != addr {
				how = fmt.Sprintf("the same address in two spellings, %q and %q", places[other], addr)
			}
			fault("%s[%d] and %s[%d] have %s: each replica needs its own", field, other, field, id, how)
			continue
		}
		seen[hostport.Canonical(addr)] = id
	}
}

// Loopback tells whether addr can be dialled on its own machine only.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(hostport.Canonical(addr))
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// listPlaces shows addresses by replica id, quoted.
func listPlaces(places map[uint64]string) string {
	var list []string
	for _, id := range ids(places) {
		list = append(list, fmt.Sprintf("%d: %q", id, places[id]))
	}
	return "{" + strings.Join(list, ", ") + "}"
}
