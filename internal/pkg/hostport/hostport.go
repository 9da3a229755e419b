// Package hostport normalizes and compares the host:port addresses of replicas. It also validates them (check.go),
// and looks up those of instances (lookup.go).
package hostport

import (
	"net"
	"net/netip"
	"strings"
)

// Canonical returns the same string for all spellings of an address. It returns a malformed address unchanged.
func Canonical(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if host == "localhost" {
		host = "127.0.0.1"
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	}
	return net.JoinHostPort(host, port)
}

// IsLoopback reports whether only this machine can reach addr. No name but localhost counts, since DNS can change.
func IsLoopback(addr string) bool {
	parsed, err := netip.ParseAddrPort(Canonical(addr))
	return err == nil && parsed.Addr().IsLoopback()
}

// Same reports whether a and b are spellings of one address.
func Same(a, b string) bool { return Canonical(a) == Canonical(b) }

// Compare orders two addresses by their canonical form.
func Compare(a, b string) int {
	return strings.Compare(Canonical(a), Canonical(b))
}
