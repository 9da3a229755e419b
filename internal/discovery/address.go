package discovery

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// listenAsConfigured binds Listen, if the options give it or Address, so that Open can report a failure.
func (in *Instance) listenAsConfigured() error {
	if in.cfg.Engine.Listen == "" {
		return nil
	}
	err := in.listen(in.cfg.Engine.Listen)
	if err == nil && in.cfg.Engine.Address != "" {
		in.setAddress(hostport.Canonical(in.cfg.Engine.Address))
	}
	return err
}

// listen binds an address, and starts to serve the other instances there in place of any earlier one.
func (in *Instance) listen(address string) error {
	engine := in.cfg.Engine
	engine.Listen = address
	listener, err := engine.Bind()
	if err != nil {
		return err
	}
	if in.listener != nil {
		in.listener.replace(listener)
		return nil
	}
	in.listener = &movableListener{listener: listener}
	in.serveAt(in.listener)
	return nil
}

// listenAsListed binds an entry of the list.
func (in *Instance) listenAsListed(address string) error {
	host, port, _ := net.SplitHostPort(address)
	return in.listen(net.JoinHostPort(in.hostAsListed(host), port))
}

// serveAt replaces the transport with one that accepts from listener, or only dials if that is nil.
func (in *Instance) serveAt(listener net.Listener) {
	engine := in.cfg.Engine
	t := peer.New(peer.Config{
		Self:     peer.Identity{Cluster: in.Cluster, ElectionTimeout: in.ElectionTimeout},
		Listener: listener, Network: engine.Network(), Auth: engine.Auth, InstanceStream: in.serve,
		Logger: in.Log, CPUStarvationSlack: in.Scheduling.Slack, Schedule: &in.schedule,
	})
	in.closeTransport()
	in.transport.Store(t)
	t.Open()
}

// findAddress chooses this instance's address from an answer of Discover, or checks the one that it has.
func (in *Instance) findAddress(listed []string) {
	in.mu.Lock()
	address := in.state.Address()
	last := in.state.AddressErr
	isChecked := in.isSteadyLocked() || slices.Equal(listed, in.checkedList)
	isListed := slices.Contains(listed, address)
	hasLostIP := in.state.HasLostIP
	in.moving = in.moving && !isListed
	in.mu.Unlock()
	var err error
	switch {
	case address == "":
		err = in.takeAddress(listed)
	case hasLostIP && list.IPOf(address).IsValid():
		err = in.moveNow(in.resolver.alternativesTo(address, listed))
	case hasLostIP:
		err = in.bindNameAgain(address)
	case !isListed && in.cfg.Engine.Address == "":
		err = in.replaceUnlistedAddress(address, listed)
	case !list.IPOf(address).IsValid() && (last != nil || !isChecked):
		err = in.resolver.checkOwnName(address, listed, last)
		in.checkedList = listed
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.state.AddressErr = err
}

// takeAddress takes the first of the candidates that is this machine's. If Listen is set, the address must match it.
// Otherwise it must be free, so several instances can share a machine.
func (in *Instance) takeAddress(candidates []string) error {
	local, err := in.resolver.localAddresses(candidates)
	for _, candidate := range local {
		switch listen := in.cfg.Engine.Listen; {
		case listen == "":
			err = in.listenAsListed(candidate)
		case accepts(listen, candidate):
			err = nil
		default:
			err = fmt.Errorf("this machine is listed as %s, but Listen is %q: set Address to where the other instances dial this one", list.Abbreviate(local), listen)
		}
		if err == nil {
			in.Log.Debug("the list names this instance", "address", candidate)
			in.setAddress(candidate)
			break
		}
	}
	return err
}

func (in *Instance) setAddress(address string) {
	in.mu.Lock()
	isFirst := in.state.Address() == ""
	in.mu.Unlock()
	if isFirst {
		in.loadRecord(address)
	}
	in.loadKnownMembers(address)

	in.mu.Lock()
	if !isFirst {
		in.Log.Info("this instance has a new address", "address", address)
		in.giveUpResumingLocked("the instance has another address")
		in.moving = false
	}
	in.state.SetAddress(in.now(), address)
	in.applyStateLocked()
	delete(in.contacts, address)
	in.mu.Unlock()
	in.watchOwnIP(address)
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
	return in.state.List.HostAsListed(host)
}
