package discovery

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"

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
	in.serveAt(listener)
	return nil
}

// serveAt replaces the transport with one that accepts from listener, or only dials if that is nil.
func (in *Instance) serveAt(listener net.Listener) {
	engine := in.cfg.Engine
	t := peer.New(peer.Config{
		Self:     peer.Identity{Cluster: in.Cluster, ElectionTimeout: in.ElectionTimeout},
		Listener: listener, Network: engine.Network(), TLS: engine.Certificates, InstanceStream: in.serve,
		Logger: in.Log, CPUStarvationSlack: in.Scheduling.Slack, Schedule: &in.schedule,
	})
	in.closeTransport()
	in.transport.Store(t)
	t.Open()
}

// findAddress chooses this instance's address from an answer of Discover, or checks the one that it has.
func (in *Instance) findAddress(listed []string) {
	in.mu.Lock()
	address, last, isChecked := in.address, in.addressErr, in.isSteadyLocked() || slices.Equal(listed, in.checkedList)
	isListed := slices.Contains(listed, address)
	in.moving = in.moving && !isListed
	in.mu.Unlock()
	var err error
	switch {
	case address == "":
		err = in.takeAddress(listed)
	case !isListed && in.cfg.Engine.Address == "":
		err = in.changeFamily(address, listed)
	case !ipOf(address).IsValid() && (last != nil || !isChecked):
		err, in.checkedList = in.checkOwnName(address, listed, last), listed
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.addressErr = err
}

// takeAddress takes the first of the candidates that is this machine's. If Listen is set, the address must match it.
// Otherwise it must be free, so several instances can share a machine.
func (in *Instance) takeAddress(candidates []string) error {
	local, err := in.localAddresses(candidates)
	for _, candidate := range local {
		if listen := in.cfg.Engine.Listen; listen == "" {
			host, port, _ := net.SplitHostPort(candidate)
			err = in.listen(net.JoinHostPort(in.hostAsListed(host), port))
		} else if err = nil; !accepts(listen, candidate) {
			err = fmt.Errorf("this machine is listed as %s, but Listen is %q: set Address to where the other instances dial this one", abbreviate(local), listen)
		}
		if err == nil {
			in.Log.Info("found this instance in the list", "address", candidate)
			in.setAddress(candidate)
			break
		}
	}
	return err
}

func (in *Instance) setAddress(address string) {
	in.mu.Lock()
	isFirst := in.address == ""
	in.resuming = nil // the replica is known by the former address
	in.mu.Unlock()
	if isFirst {
		in.loadRecord(address)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.address, in.moving = address, false; in.hosted != nil || in.founding { // begun since changeFamily looked
		in.stopFoundingLocked()
	}
	delete(in.contacts, address)
	in.revision++
}

// changeFamily moves the instance to its address of the other IP family, if the list has that in place of address. A and
// AAAA records are cached separately, so the first answer may have lacked one kind. Any other local address may be
// meant for another instance.
func (in *Instance) changeFamily(address string, listed []string) error {
	own, err := netip.ParseAddrPort(address)
	local, _ := in.localAddresses(slices.DeleteFunc(slices.Clone(listed), func(candidate string) bool {
		other, otherErr := netip.ParseAddrPort(candidate)
		listen := cmp.Or(in.cfg.Engine.Listen, candidate)
		return err != nil || otherErr != nil || other.Port() != own.Port() || other.Addr().Is4() == own.Addr().Is4() || !accepts(listen, candidate)
	}))
	in.mu.Lock()
	h := in.hosted
	// A voter first hands over its vote, which one odd answer must not cause.
	in.moving = len(local) > 0 && h != nil && !in.list.has(address) && in.list.settled(maxAnswerAge)
	if in.moving && in.list.settled(maxAnswerAge+stuckFactor*in.unit()) { // there is no quorum, or no substitute
		h.stop(errAbandoned)
	}
	in.mu.Unlock()
	if h != nil {
		return nil
	}
	return in.takeAddress(local)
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
