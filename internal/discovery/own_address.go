package discovery

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// An ownAddress finds the address of this instance in the list, and listens there. It can also move a running instance:
// see docs/design/discovery.md, "A change of address". It only reads the state, and returns each change to the Instance.
type ownAddress struct {
	*sharedState
	engine   *replica.Config
	resolver resolver
	rooted   rootedHosts
	serveAt  func(net.Listener) // starts to serve the other instances

	// After New, only listLoop uses these fields.
	listener    *movableListener // nil until the instance listens
	checkedList []string         // the answer by which the own name was last checked

	// Instance.mu guards these fields.
	watchedIP netip.Addr // see ipToWatch
	moving    bool       // the list has this machine under another address, which the instance takes once it hosts no replica
}

// An addressChange is what an answer of Discover means for the instance's address.
type addressChange struct {
	address      string // at which the instance has just begun to listen, or ""
	stopsReplica bool   // the hosted replica keeps the instance from moving, and has had enough time to hand over
	err          error  // see state.State.AddressErr
}

// setUpResolver makes this instance and its replicas look up each name with the trailing dot that the list gave it.
func (a *ownAddress) setUpResolver() {
	e := a.engine
	asListed := func(lookup lookupFunc) lookupFunc {
		return func(ctx context.Context, host string) ([]netip.Addr, error) {
			return lookup(ctx, a.rooted.asListed(host))
		}
	}
	a.resolver = resolver{ctx: a.Ctx, timeout: a.state.Times.Stuck, listen: e.Listen, interfaceAddrs: e.InterfaceAddrs}
	if e.InterfaceAddrs == nil {
		a.resolver.interfaceAddrs = net.InterfaceAddrs
	}
	if network := e.Network().OrDefault(); network.Lookup != nil {
		if e.Dial == nil {
			a.resolver.lookupInstances = asListed(hostport.LookupInstances)
		}
		e.Dial = network.Dial
		e.Lookup = asListed(network.Lookup)
	}
	a.resolver.lookup = e.Lookup
}

// listen binds an address, and starts to serve the other instances there in place of any earlier one.
func (a *ownAddress) listen(address string) error {
	engine := *a.engine
	engine.Listen = address
	listener, err := engine.Bind()
	if err != nil {
		return err
	}
	if a.listener != nil {
		a.listener.replace(listener)
		return nil
	}
	a.listener = &movableListener{listener: listener}
	a.serveAt(a.listener)
	return nil
}

// listenAsListed binds an entry of the list.
func (a *ownAddress) listenAsListed(address string) error {
	host, port, _ := net.SplitHostPort(address)
	return a.listen(net.JoinHostPort(a.rooted.asListed(host), port))
}

// find chooses this instance's address from an answer of Discover, or checks the one that it has.
func (a *ownAddress) find(listed []string) addressChange {
	a.mu.Lock()
	address := a.state.Address()
	last := a.state.AddressErr
	isChecked := a.isSteadyLocked() || slices.Equal(listed, a.checkedList)
	isListed := slices.Contains(listed, address)
	hasLostIP := a.state.HasLostIP
	a.moving = a.moving && !isListed
	a.state.IsRelisted = a.state.IsRelisted && !isListed && !hasLostIP
	a.mu.Unlock()
	switch {
	case address == "":
		return a.take(listed)
	case hasLostIP && list.IPOf(address).IsValid():
		return a.moveNow(a.resolver.alternativesTo(address, listed))
	case hasLostIP:
		return a.bindNameAgain(address)
	case !isListed && a.engine.Address == "":
		return a.replaceUnlisted(address, listed)
	case !list.IPOf(address).IsValid() && (last != nil || !isChecked):
		a.checkedList = listed
		return addressChange{err: a.resolver.checkOwnName(address, listed, last)}
	}
	return addressChange{}
}

// take takes the first of the candidates that is this machine's. If Listen is set, the address must match it.
// Otherwise it must be free, so several instances can share a machine.
func (a *ownAddress) take(candidates []string) addressChange {
	local, err := a.resolver.localAddresses(candidates)
	for _, candidate := range local {
		switch listen := a.engine.Listen; {
		case listen == "":
			err = a.listenAsListed(candidate)
		case accepts(listen, candidate):
			err = nil
		default:
			err = fmt.Errorf("this machine is listed as %s, but Listen is %q: set Address to where the other instances dial this one", list.Abbreviate(local), listen)
		}
		if err == nil {
			a.Log.Debug("the list names this instance", "address", candidate)
			return addressChange{address: candidate}
		}
	}
	return addressChange{err: err}
}

// ipToWatch returns the IP address that ownIPLoop looks for. There is none if the options fix the IP address, or if any
// will do.
func (a *ownAddress) ipToWatch(address string) netip.Addr {
	var ip netip.Addr
	e := a.engine
	isName := !list.IPOf(address).IsValid()
	switch {
	case isName && e.Listen == e.Address: // the instance has bound the name
		ip = list.IPOf(a.listener.Addr().String())
	case e.Address == "":
		ip = list.IPOf(address)
	}
	if isOwn, err := a.resolver.ownIPs(); err != nil || !isOwn(ip) { // some sandboxes hide their interfaces
		return netip.Addr{}
	}
	return ip
}

// bindNameAgain listens at the new IP address of an instance that is listed by name. Its replica keeps running, since the
// other instances know it by that name.
func (a *ownAddress) bindNameAgain(address string) addressChange {
	lost := list.IPOf(a.listener.Addr().String())
	ips := a.resolver.resolve(a.resolver.lookup, address)
	if len(ips) == 0 || slices.Contains(ips, lost) || slices.ContainsFunc(ips, netip.Addr.IsLoopback) {
		return addressChange{err: fmt.Errorf("this machine no longer has the address %v, and %s does not resolve to a new one yet", lost, address)}
	}
	if err := a.listenAsListed(address); err != nil {
		return addressChange{err: err}
	}
	return addressChange{address: address}
}

// replaceUnlisted moves the instance if an earlier answer has misled it. That answer may have come from a wildcard
// record for loopback. Or it may have lacked one IP family, since A and AAAA records are cached separately. In any other
// case, a listed address of this machine may be meant for another instance.
func (a *ownAddress) replaceUnlisted(address string, listed []string) addressChange {
	alternatives := a.resolver.alternativesTo(address, listed)
	if list.IsLoopback(address) && !slices.ContainsFunc(listed, list.IsLoopback) {
		return a.moveNow(alternatives)
	}
	isSameFamily := func(other string) bool { return list.IPOf(other).Is4() == list.IPOf(address).Is4() }
	return a.moveAfterHandover(address, slices.DeleteFunc(alternatives, isSameFamily))
}

// moveNow takes one of the addresses, if there is any. That stops the hosted replica, which nobody can reach anyway.
func (a *ownAddress) moveNow(addresses []string) addressChange {
	if len(addresses) == 0 {
		return addressChange{}
	}
	a.mu.Lock()
	hasOnlyVote := rules.HasOnlyVote(a.state)
	a.mu.Unlock()
	if hasOnlyVote && a.engine.Join {
		return addressChange{err: fmt.Errorf("this machine is now listed as %s, but this instance has the only vote, and a move would end its cluster. "+
			"Give the machine its old address back, or restart this instance without Join", addresses[0])}
	}
	return a.take(addresses)
}

// moveAfterHandover takes one of the alternatives to address, once the instance hosts no replica.
func (a *ownAddress) moveAfterHandover(address string, alternatives []string) addressChange {
	a.mu.Lock()
	hostsReplica := a.state.Replica() != nil
	a.state.IsRelisted = len(alternatives) > 0
	// A voter first hands over its vote, which one odd answer must not cause.
	staysUnlisted := !a.state.List.Has(address) && a.state.List.Settled(timing.MaxAnswerAge)
	a.moving = len(alternatives) > 0 && hostsReplica && staysUnlisted
	isOverdue := a.moving && a.state.List.Settled(a.state.Times.ForcedMove) // there is no quorum, or no substitute
	a.mu.Unlock()
	if hostsReplica {
		return addressChange{stopsReplica: isOverdue}
	}
	return a.moveNow(alternatives)
}
