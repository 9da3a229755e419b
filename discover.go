package quorumlock

import (
	"context"
	"fmt"
	"net"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// DNS returns a function for Options.Discover that finds the instances in DNS. The address is a host name and a port,
// such as "app-peers:7000". The function looks up the name, and returns each of its IP addresses with that port. If the
// name has both IPv4 and IPv6 addresses, the function returns only the IPv4 addresses, so that no instance is listed
// twice.
//
// The name must have a record for every instance, whether or not the instance is ready. In Kubernetes, use a headless
// Service with publishNotReadyAddresses, as [the Kubernetes guide] shows. To run a single instance, use localhost or an
// IP address.
//
// The function ignores an entry in the hosts file that maps the name only to this machine, such as the entry for a
// container's own hostname. With such an entry, each instance would see only itself and start its own cluster. The
// function asks the name server instead, and returns an error until the name server has a record.
//
// If the query in one search domain times out or fails, the function does not use the answer of another search domain.
// It returns an error, unless the name is complete without any domain, as "app.service.consul" is. To skip the search
// domains, write the full name with a trailing dot, as in "app-peers.prod.svc.cluster.local.:7000".
//
// If address is malformed, the function returns an error that matches [ErrOptions]. The node then stops, and its calls
// return that error.
//
// [the Kubernetes guide]: https://github.com/quorumlock/quorumlock/blob/main/docs/KUBERNETES.md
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
