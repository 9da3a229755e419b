package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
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

// setUpResolver makes this instance and its replicas look up each name with the trailing dot that the list gave it.
func (in *Instance) setUpResolver() {
	e := &in.cfg.Engine
	asListed := func(lookup lookupFunc) lookupFunc {
		return func(ctx context.Context, host string) ([]netip.Addr, error) {
			return lookup(ctx, in.hostAsListed(host))
		}
	}
	in.resolver = resolver{ctx: in.Ctx, timeout: in.times.Stuck, listen: e.Listen, interfaceAddrs: e.InterfaceAddrs}
	if e.InterfaceAddrs == nil {
		in.resolver.interfaceAddrs = net.InterfaceAddrs
	}
	if network := e.Network().OrDefault(); network.Lookup != nil {
		if e.Dial == nil {
			in.resolver.lookupInstances = asListed(hostport.LookupInstances)
		}
		e.Dial = network.Dial
		e.Lookup = asListed(network.Lookup)
	}
	in.resolver.lookup = e.Lookup
}

func (in *Instance) hostAsListed(host string) string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.list.HostAsListed(host)
}

// listenHint returns advice to append to err, the failure of a dial, or "".
func listenHint(address string, err error) string {
	if list.IPOf(address).IsValid() || !errors.Is(err, syscall.ECONNREFUSED) {
		return ""
	}
	_, port, _ := net.SplitHostPort(address)
	return fmt.Sprintf(". If that instance runs, its own machine may resolve its name to a loopback address such as 127.0.1.1: set its Listen to %q", ":"+port)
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
