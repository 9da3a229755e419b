package peer

import (
	"context"
	"net"
	"net/netip"
	"strings"
)

// A Network resolves names and opens connections. The zero value is the machine's own.
type Network struct {
	// Dial connects to an IP address and port. Without Lookup, it is given names too.
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
}

func (n Network) orDefault() Network {
	if n.Dial != nil {
		return n
	}
	return Network{Lookup: lookup, Dial: func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}}
}

// lookup avoids LookupNetIP, which drops the zones of link-local addresses.
func lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	var ips []netip.Addr
	for _, a := range found {
		if ip, ok := netip.AddrFromSlice(a.IP); ok {
			ips = append(ips, ip.Unmap().WithZone(a.Zone))
		}
	}
	return ips, err
}

// CanonicalAddress returns the same string for all spellings of an address.
func CanonicalAddress(addr string) string {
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

// SameAddress reports whether a and b are spellings of one address.
func SameAddress(a, b string) bool { return CanonicalAddress(a) == CanonicalAddress(b) }
