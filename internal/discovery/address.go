package discovery

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// listenAsConfigured binds Listen, if the options give it or Address, so that Open can report a failure.
func (in *Instance) listenAsConfigured() error {
	if in.cfg.Engine.Listen == "" {
		return nil
	}
	if in.cfg.Engine.Address != "" {
		in.address = hostport.Canonical(in.cfg.Engine.Address)
	}
	return in.listen(in.cfg.Engine.Listen)
}

// listen binds an address, and starts to serve the other instances there.
func (in *Instance) listen(address string) error {
	engine := in.cfg.Engine
	engine.Listen = address
	listener, err := engine.Bind()
	if err != nil {
		return err
	}
	t := peer.New(peer.Config{
		Self:     peer.Identity{Cluster: in.Cluster, ElectionTimeout: in.ElectionTimeout},
		Listener: listener, Network: engine.Network(), TLS: engine.Certificates, InstanceStream: in.serve,
		Logger: in.Log, CPUStarvationSlack: in.Scheduling.Slack,
	})
	in.transport.Store(t)
	t.Open()
	return nil
}

// findAddress takes the first listed address that is this machine's, unless the instance has an address. If Listen is
// set, the address must match it. Otherwise it must be free, so several instances can share a machine.
func (in *Instance) findAddress(listed []string) {
	in.mu.Lock()
	found := in.address != ""
	in.mu.Unlock()
	if found {
		return
	}
	local, err := in.localAddresses(listed)
	address := ""
	for _, candidate := range local {
		if listen := in.cfg.Engine.Listen; listen == "" {
			err = in.listen(candidate)
		} else if err = nil; !accepts(listen, candidate) {
			err = fmt.Errorf("this machine is listed as %s, but Listen is %q: set Address to where the other instances dial this one", abbreviate(local), listen)
		}
		if err == nil {
			address = candidate
			in.Log.Info("found this instance in the list", "address", address)
			break
		}
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.address, in.bindErr = address, err
}

// accepts reports whether a listener at listen gets the connections to address, which is one of this machine's.
func accepts(listen, address string) bool {
	host, port, _ := net.SplitHostPort(hostport.Canonical(listen)) // both were validated
	listedHost, listedPort, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	_, listedErr := netip.ParseAddr(listedHost)
	hasName := cmp.Or(err, listedErr) != nil // or Listen has no host
	return port == listedPort && (hasName || ip.IsUnspecified() || host == listedHost)
}

// localAddresses returns the listed addresses whose host is this machine.
func (in *Instance) localAddresses(listed []string) (local []string, err error) {
	interfaceAddrs := in.cfg.Engine.InterfaceAddrs
	if interfaceAddrs == nil {
		interfaceAddrs = net.InterfaceAddrs
	}
	own, err := interfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("the addresses of this machine are unknown, so set Address: %w", err)
	}
	isOwn := func(ip netip.Addr) bool {
		return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
			prefix, err := netip.ParsePrefix(a.String())
			return err == nil && prefix.Addr().Unmap() == ip.WithZone("").Unmap()
		})
	}
	isLocal := make([]bool, len(listed))
	var lookups sync.WaitGroup
	for i, address := range listed {
		lookups.Go(func() { isLocal[i] = slices.ContainsFunc(in.resolve(address), isOwn) })
	}
	lookups.Wait()
	for i, address := range listed {
		if isLocal[i] {
			local = append(local, address)
		}
	}
	return local, nil
}

// resolve returns the IP addresses of the host in address. It returns none if the lookup fails, since the next answer
// of Discover brings another attempt.
func (in *Instance) resolve(address string) []netip.Addr {
	host, _, _ := net.SplitHostPort(address)
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	lookup := in.cfg.Engine.Network().OrDefault().Lookup
	if lookup == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(in.Ctx, stuckFactor*in.unit())
	defer cancel()
	ips, _ := lookup(ctx, host)
	return ips
}
