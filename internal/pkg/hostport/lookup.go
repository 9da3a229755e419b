package hostport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// LookupInstances returns the IP addresses of the instances that share the name host. If there are IPv4 addresses, it
// returns only those, since an instance must be listed once.
func LookupInstances(ctx context.Context, host string) ([]netip.Addr, error) {
	servers := systemNameServers()
	return sources{
		system: net.DefaultResolver, inHostsFile: inHostsFile, interfaceAddrs: net.InterfaceAddrs,
		askNameServers: servers.lookup, searchDomains: servers.config.Search, fullNames: servers.fullNames(host),
	}.lookup(ctx, host)
}

// sources are what a lookup reads from the machine.
type sources struct {
	system interface {
		LookupIPAddr(ctx context.Context, host string) ([]net.IPAddr, error)
		LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
		LookupCNAME(ctx context.Context, host string) (string, error)
	}
	inHostsFile    func(host string) bool
	interfaceAddrs func() ([]net.Addr, error)
	askNameServers func(ctx context.Context, host string) ([]netip.Addr, error)
	searchDomains  []string
	fullNames      []string // of the host, in the order of the search
}

func (s sources) lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	if isLocalhost(host) || s.inHostsFile(host) {
		return s.askSystem(ctx, host)
	}
	return s.search(ctx, host)
}

// askSystem looks up host with the system's resolver, and checks the answer.
func (s sources) askSystem(ctx context.Context, host string) ([]netip.Addr, error) {
	answer, err := s.system.LookupIPAddr(ctx, host) // unlike LookupNetIP, it keeps zones
	if err != nil {
		return nil, fmt.Errorf("%w. The name must have a record for every instance, ready or not", err)
	}
	var ips []netip.Addr
	for _, a := range answer {
		ip, _ := netip.AddrFromSlice(a.IP)
		ips = append(ips, ip.WithZone(a.Zone))
	}
	switch ips = preferIPv4(ips); {
	case isLocalhost(host):
		return ips, nil
	case s.inHostsFile(host):
		return s.checkHostsEntry(ctx, host, ips)
	case !slices.ContainsFunc(ips, netip.Addr.Is4):
		return s.confirmIPv6Only(ctx, host, ips)
	}
	return ips, nil
}

// checkHostsEntry returns ips, which the hosts file has for host, unless they are all this machine's. Every container
// may have such an entry for itself or for its proxy, so then the name server decides.
func (s sources) checkHostsEntry(ctx context.Context, host string, ips []netip.Addr) ([]netip.Addr, error) {
	several := len(ips) > 1
	if several && allLoopback(ips) || s.namesAnotherMachine(ips) {
		return ips, nil
	}
	records, err := s.askNameServers(ctx, host)
	switch {
	case several && errors.Is(err, errNoRecords): // several instances share this machine
		return ips, nil
	case err == nil && len(records) == 1 && allLoopback(records): // a local name server may serve the hosts file
		err = errors.New("the name server has only a loopback address too")
	case err == nil:
		return records, nil
	}
	return nil, fmt.Errorf("the hosts file maps %q only to this machine, %v, and %w. Use a name with a record for every instance, "+
		"not that of a container or a proxy. For a single instance, use localhost", host, ips, err)
}

func (s sources) namesAnotherMachine(ips []netip.Addr) bool {
	own, err := s.interfaceAddrs()
	if err != nil { // some sandboxes hide the interfaces
		return len(ips) > 1
	}
	return slices.ContainsFunc(ips, func(ip netip.Addr) bool { return !IsOwn(ip, own) })
}

// IsOwn reports whether ip belongs to the machine with the given interface addresses.
func IsOwn(ip netip.Addr, interfaces []net.Addr) bool {
	return ip.IsLoopback() || slices.ContainsFunc(interfaces, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Unmap() == ip.WithZone("").Unmap()
	})
}

// confirmIPv6Only asks for the IPv4 addresses of host alone, because resolvers hide that this query has failed if the
// one for IPv6 succeeds. It returns ipv6 if there are none.
func (s sources) confirmIPv6Only(ctx context.Context, host string, ipv6 []netip.Addr) ([]netip.Addr, error) {
	// The full name keeps the query from going on to the next search domain, where host may be another deployment.
	fullName, _ := s.system.LookupCNAME(ctx, host)
	ipv4, err := s.system.LookupNetIP(ctx, "ip4", cmp.Or(fullName, host))
	if err == nil && fullName != "" {
		return preferIPv4(ipv4), nil
	}
	if err == nil {
		return nil, fmt.Errorf("one lookup of %q has found IPv4 addresses, and another has not", host)
	}
	// Systems and name servers report a missing type of record in many ways, but not as a temporary error.
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.Temporary() || ctx.Err() != nil {
		return nil, fmt.Errorf("%q has IPv6 addresses, but the query for its IPv4 addresses fails: %w", host, err)
	}
	return ipv6, nil
}

// inHostsFile reports whether host resolves without a name server. It sends nothing, and takes no context, since a
// canceled lookup would look like a missing entry.
func inHostsFile(host string) bool {
	offline := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.ErrUnsupported
	}}
	_, err := offline.LookupHost(context.Background(), host)
	return err == nil
}

// isLocalhost reports whether host means this machine by convention.
func isLocalhost(host string) bool {
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	return strings.HasSuffix(name, ".localhost") ||
		slices.Contains([]string{"localhost", "localhost.localdomain", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"}, name)
}

func allLoopback(ips []netip.Addr) bool {
	return !slices.ContainsFunc(ips, func(ip netip.Addr) bool { return !ip.IsLoopback() })
}

// preferIPv4 returns the distinct IPv4 addresses in ips or, if there are none, the IPv6 addresses. It modifies ips.
func preferIPv4(ips []netip.Addr) []netip.Addr {
	for i, ip := range ips {
		ips[i] = ip.Unmap()
	}
	if slices.ContainsFunc(ips, netip.Addr.Is4) {
		ips = slices.DeleteFunc(ips, netip.Addr.Is6)
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	return slices.Compact(ips)
}
