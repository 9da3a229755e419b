package quorumlock

import (
	"context"
	"fmt"
	"net"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// DNS returns a function for Options.Discover that looks up the host in address, such as "app-peers:7000", and returns
// each of its IP addresses with the port. If the host has IPv4 addresses, it returns only those, since an instance must be
// listed once.
//
// The name must have a record for every instance, ready or not. In Kubernetes that is the name of a headless Service with
// publishNotReadyAddresses: see docs/KUBERNETES.md.
//
// If the hosts file maps the name only to this machine, as it does a container's hostname, the function asks the name
// server instead, and fails while that has no record. For a single instance, use localhost or an IP address.
//
// If a query fails, the function returns an error, and does not try the next search domain. A name that ends in a dot
// needs no search.
//
// If address is malformed, the function returns an error that matches [ErrOptions]. The node then stops, and its calls
// return that error.
func DNS(address string) func(context.Context) ([]string, error) {
	return func(ctx context.Context) ([]string, error) {
		if err := hostport.CheckResolvable("DNS", address); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrOptions, err)
		}
		host, port, _ := net.SplitHostPort(address)
		ips, err := hostport.LookupInstances(ctx, host)
		var addresses []string
		for _, ip := range ips {
			addresses = append(addresses, net.JoinHostPort(ip.String(), port))
		}
		return addresses, err
	}
}
