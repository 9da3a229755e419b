package peer

import (
	"context"
	"net"
	"net/netip"
)

// A Network resolves names and opens connections. The zero value is the machine's own.
type Network struct {
	// Dial connects to an IP address and port. Without Lookup, it is given names too.
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
}

func (t *Transport) connect(ctx context.Context, addr string) (conn net.Conn, err error) {
	n := t.cfg.Network
	if n.Dial == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	host, port, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil || n.Lookup == nil {
		return n.Dial(ctx, addr)
	}
	ips, err := n.Lookup(ctx, host)
	for _, ip := range ips {
		if conn, err = n.Dial(ctx, net.JoinHostPort(ip.String(), port)); err == nil {
			break
		}
	}
	return conn, err
}
