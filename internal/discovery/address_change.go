package discovery

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file moves a running instance to another address. See docs/design/discovery.md, "A change of address".

// watchOwnIP chooses the IP address that ownIPLoop looks for. There is none if the options fix the IP address, or if any
// will do.
func (in *Instance) watchOwnIP(address string) {
	var ip netip.Addr
	e := &in.cfg.Engine
	isName := !list.IPOf(address).IsValid()
	switch {
	case isName && e.Listen == e.Address: // the instance has bound the name
		ip = list.IPOf(in.listener.Addr().String())
	case e.Address == "":
		ip = list.IPOf(address)
	}
	if isOwn, err := in.resolver.ownIPs(); err != nil || !isOwn(ip) { // some sandboxes hide their interfaces
		ip = netip.Addr{}
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.ownIP = ip
	in.state.HasLostIP = false
}

// ownIPLoop notes whether the machine still has the instance's IP address. listLoop cannot do that, since Discover may
// hang without a network.
func (in *Instance) ownIPLoop() {
	for in.Sleep(in.schedule.Until(in.times.Unit)) {
		in.mu.Lock()
		ip := in.ownIP
		in.mu.Unlock()
		if !ip.IsValid() {
			continue
		}
		isOwn, err := in.resolver.ownIPs()
		in.mu.Lock()
		if err == nil && in.ownIP == ip {
			in.state.HasLostIP = !isOwn(ip)
		}
		in.mu.Unlock()
	}
}

// bindNameAgain listens at the new IP address of an instance that is listed by name. Its replica keeps running, since the
// other instances know it by that name.
func (in *Instance) bindNameAgain(address string) error {
	lost := list.IPOf(in.listener.Addr().String())
	ips := in.resolver.resolve(in.resolver.lookup, address)
	if len(ips) == 0 || slices.Contains(ips, lost) || slices.ContainsFunc(ips, netip.Addr.IsLoopback) {
		return fmt.Errorf("this machine no longer has the address %v, and %s does not resolve to a new one yet", lost, address)
	}
	if err := in.listenAsListed(address); err != nil {
		return err
	}
	in.watchOwnIP(address)
	return nil
}

// replaceUnlistedAddress moves the instance if an earlier answer has misled it. That answer may have come from a wildcard
// record for loopback. Or it may have lacked one IP family, since A and AAAA records are cached separately. In any other
// case, a listed address of this machine may be meant for another instance.
func (in *Instance) replaceUnlistedAddress(address string, listed []string) error {
	alternatives := in.resolver.alternativesTo(address, listed)
	if list.IsLoopback(address) && !slices.ContainsFunc(listed, list.IsLoopback) {
		return in.moveNow(alternatives)
	}
	isSameFamily := func(other string) bool { return list.IPOf(other).Is4() == list.IPOf(address).Is4() }
	return in.moveAfterHandover(address, slices.DeleteFunc(alternatives, isSameFamily))
}

// moveNow takes one of the addresses, if there is any. That stops the hosted replica, which nobody can reach anyway.
func (in *Instance) moveNow(addresses []string) error {
	if len(addresses) == 0 {
		return nil
	}
	in.mu.Lock()
	hasOnlyVote := rules.HasOnlyVote(in.state)
	in.mu.Unlock()
	if hasOnlyVote && in.cfg.Engine.Join {
		return fmt.Errorf("this machine is now listed as %s, but this instance has the only vote, and a move would end its cluster. "+
			"Give the machine its old address back, or restart this instance without Join", addresses[0])
	}
	return in.takeAddress(addresses)
}

// moveAfterHandover takes one of the alternatives to address, once the instance hosts no replica.
func (in *Instance) moveAfterHandover(address string, alternatives []string) error {
	in.mu.Lock()
	h := in.hosted
	// A voter first hands over its vote, which one odd answer must not cause.
	staysUnlisted := !in.state.List.Has(address) && in.state.List.Settled(timing.MaxAnswerAge)
	in.moving = len(alternatives) > 0 && h != nil && staysUnlisted
	if in.moving && in.state.List.Settled(in.times.ForcedMove) { // there is no quorum, or no substitute
		in.state.StopReplica(state.ErrAbandoned)
		in.applyStateLocked()
	}
	in.mu.Unlock()
	if h != nil {
		return nil
	}
	return in.moveNow(alternatives)
}
