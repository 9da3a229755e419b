package discovery

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

type lookupFunc = func(ctx context.Context, host string) ([]netip.Addr, error)

// A resolver looks up the entries of the list, and tells which are this machine's. It is immutable.
type resolver struct {
	ctx     context.Context // ends the lookups
	timeout time.Duration   // of one lookup
	listen  string          // Options.Listen

	lookup          lookupFunc // nil on a network without names
	lookupInstances lookupFunc // doubts the hosts file; nil on a simulated network
	interfaceAddrs  func() ([]net.Addr, error)
}

// checkOwnName returns an error if the other instances cannot reach this one alone at address, which has a host name.
// If a lookup fails, it returns its last result.
func (r *resolver) checkOwnName(address string, listed []string, last error) error {
	own := r.resolve(r.lookup, address)
	isOwn, err := r.ownIPs()
	if len(own) == 0 || err != nil {
		return last
	}
	if len(listed) == 1 { // otherwise the instances reach each other, and see who answers
		ips := own
		if r.lookupInstances != nil && !isShared(own, isOwn) { // the hosts file may hide that it is the name of a service
			ips = r.resolve(r.lookupInstances, address)
		}
		if len(ips) == 0 {
			return last
		}
		return checkUnshared(address, ips, isOwn)
	}
	isElsewhere := func(ip netip.Addr) bool { return !isOwn(ip) }
	if !own[0].IsLoopback() || !hostport.Same(cmp.Or(r.listen, address), address) {
		return nil
	}
	for _, other := range listed {
		if slices.ContainsFunc(r.resolve(r.lookup, other), isElsewhere) {
			_, port, _ := net.SplitHostPort(address)
			return fmt.Errorf("%s resolves to %v on its own machine, where %s cannot reach it: set Listen to %q", address, own[0], other, ":"+port)
		}
	}
	return nil
}

// ownIPs returns a function that reports whether an IP address is this machine's.
func (r *resolver) ownIPs() (func(netip.Addr) bool, error) {
	own, err := r.interfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("the addresses of this machine are unknown, so set Address: %w", err)
	}
	return func(ip netip.Addr) bool { return hostport.IsOwn(ip, own) }, nil
}

// localAddresses returns the listed addresses whose host is this machine. If a name also resolves to other machines, it
// leaves that out and returns an error too.
func (r *resolver) localAddresses(listed []string) (local []string, err error) {
	isOwn, err := r.ownIPs()
	if err != nil {
		return nil, err
	}
	resolved := make([][]netip.Addr, len(listed))
	var lookups sync.WaitGroup
	for i, address := range listed {
		lookups.Go(func() { resolved[i] = r.resolve(r.lookup, address) })
	}
	lookups.Wait()
	for i, ips := range resolved {
		machines := ips
		if len(listed) > 1 { // a hosts file may give this machine's name several loopback addresses
			machines = slices.DeleteFunc(slices.Clone(ips), netip.Addr.IsLoopback)
		}
		if shared := checkUnshared(listed[i], machines, isOwn); shared != nil {
			err = shared
		} else if slices.ContainsFunc(ips, isOwn) {
			local = append(local, listed[i])
		}
	}
	return local, err
}

func checkUnshared(address string, ips []netip.Addr, isOwn func(netip.Addr) bool) error {
	if !isShared(ips, isOwn) {
		return nil
	}
	return fmt.Errorf("%s resolves to this machine and to others, %s: each entry of the list must be one instance. For the name of a service, use quorumlock.DNS",
		address, list.Abbreviate(slices.SortedFunc(slices.Values(ips), netip.Addr.Compare)))
}

// isShared reports whether ips has an own address and another machine's of the same family. Loopback addresses stand for
// a machine each, except for the two that Debian gives every machine.
func isShared(ips []netip.Addr, isOwn func(netip.Addr) bool) bool {
	isDebianDefault := func(ip netip.Addr) bool { return ip.String() == "127.0.0.1" || ip.String() == "127.0.1.1" }
	return slices.ContainsFunc(ips, func(ip netip.Addr) bool {
		return isOwn(ip) && slices.ContainsFunc(ips, func(other netip.Addr) bool {
			switch {
			case other == ip, other.Is4() != ip.Is4():
				return false
			case ip.IsLoopback() && other.IsLoopback():
				return !isDebianDefault(ip) || !isDebianDefault(other)
			}
			return !isOwn(other)
		})
	})
}

// resolve returns the IP addresses of the host in address. It returns none if the lookup fails, since the next answer
// of Discover brings another attempt.
func (r *resolver) resolve(lookup lookupFunc, address string) []netip.Addr {
	host, _, _ := net.SplitHostPort(address)
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	if lookup == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.timeout)
	defer cancel()
	ips, _ := lookup(ctx, host)
	return ips
}

// alternativesTo returns the listed IP addresses of this machine that could take the place of address.
func (r *resolver) alternativesTo(address string, listed []string) []string {
	own, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil
	}
	var candidates []string
	for _, candidate := range listed {
		other, err := netip.ParseAddrPort(candidate)
		if err != nil || other == own || other.Port() != own.Port() {
			continue
		}
		// Every instance would find itself at a loopback address, and bootstrap a cluster of its own.
		leavesNetwork := list.IsLoopback(candidate) && !list.IsLoopback(address)
		if !leavesNetwork && accepts(cmp.Or(r.listen, candidate), candidate) {
			candidates = append(candidates, candidate)
		}
	}
	local, _ := r.localAddresses(candidates) // the next answer brings another attempt
	return local
}

// accepts reports whether a listener at listen gets the connections to address, which is one of this machine's.
func accepts(listen, address string) bool {
	host, port, _ := net.SplitHostPort(hostport.Canonical(listen)) // both were validated
	listedHost, listedPort, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	_, listedErr := netip.ParseAddr(listedHost)
	hasName := cmp.Or(err, listedErr) != nil // or Listen has no host
	acceptsHost := hasName || ip.IsUnspecified() || host == listedHost
	return port == listedPort && acceptsHost
}
