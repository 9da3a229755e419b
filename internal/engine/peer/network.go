package peer

import (
	"context"
	"net"
	"net/netip"
)

// A Network resolves names and opens connections. The zero value uses the operating system's network.
type Network struct {
	// Dial connects to an IP address and port. If Lookup is nil, it also receives host names.
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
}

// OrDefault returns n or, if it is the zero value, the operating system's network.
func (n Network) OrDefault() Network {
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
