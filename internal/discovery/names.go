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

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// This file resolves the entries of the list, and tells which are this machine's.

type lookupFunc = func(ctx context.Context, host string) ([]netip.Addr, error)

// lookUpAsListed makes this instance and its replicas look up each name with the trailing dot that the list gave it.
func (in *Instance) lookUpAsListed() {
	network := in.cfg.Engine.Network().OrDefault()
	if network.Lookup == nil {
		return
	}
	asListed := func(lookup lookupFunc) lookupFunc {
		return func(ctx context.Context, host string) ([]netip.Addr, error) {
			return lookup(ctx, in.hostAsListed(host))
		}
	}
	if in.cfg.Engine.Dial == nil {
		in.lookupInstances = asListed(hostport.LookupInstances)
	}
	in.cfg.Engine.Dial, in.cfg.Engine.Lookup = network.Dial, asListed(network.Lookup)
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
func (in *Instance) checkOwnName(address string, listed []string, last error) error {
	own := in.resolve(in.cfg.Engine.Lookup, address)
	isOwn, err := in.ownIPs()
	if len(own) == 0 || err != nil {
		return last
	}
	if len(listed) == 1 { // otherwise the instances reach each other, and see who answers
		ips := own
		if in.lookupInstances != nil && !isShared(own, isOwn) { // the hosts file may hide that it is the name of a service
			ips = in.resolve(in.lookupInstances, address)
		}
		if len(ips) == 0 {
			return last
		}
		return checkUnshared(address, ips, isOwn)
	}
	isElsewhere := func(ip netip.Addr) bool { return !isOwn(ip) }
	if !own[0].IsLoopback() || !hostport.Same(cmp.Or(in.cfg.Engine.Listen, address), address) {
		return nil
	}
	for _, other := range listed {
		if slices.ContainsFunc(in.resolve(in.cfg.Engine.Lookup, other), isElsewhere) {
			_, port, _ := net.SplitHostPort(address)
			return fmt.Errorf("%s resolves to %v on its own machine, where %s cannot reach it: set Listen to %q", address, own[0], other, ":"+port)
		}
	}
	return nil
}

// ownIPs returns a function that reports whether an IP address is this machine's.
func (in *Instance) ownIPs() (func(netip.Addr) bool, error) {
	interfaceAddrs := in.cfg.Engine.InterfaceAddrs
	if interfaceAddrs == nil {
		interfaceAddrs = net.InterfaceAddrs
	}
	own, err := interfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("the addresses of this machine are unknown, so set Address: %w", err)
	}
	return func(ip netip.Addr) bool { return hostport.IsOwn(ip, own) }, nil
}

// localAddresses returns the listed addresses whose host is this machine. If a name also resolves to other machines, it
// leaves that out and returns an error too.
func (in *Instance) localAddresses(listed []string) (local []string, err error) {
	isOwn, err := in.ownIPs()
	if err != nil {
		return nil, err
	}
	resolved := make([][]netip.Addr, len(listed))
	var lookups sync.WaitGroup
	for i, address := range listed {
		lookups.Go(func() { resolved[i] = in.resolve(in.cfg.Engine.Lookup, address) })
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
func (in *Instance) resolve(lookup lookupFunc, address string) []netip.Addr {
	host, _, _ := net.SplitHostPort(address)
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	if lookup == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(in.Ctx, in.times.Stuck)
	defer cancel()
	ips, _ := lookup(ctx, host)
	return ips
}
