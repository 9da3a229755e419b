package discovery

import (
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// This file applies the changes of the instance's own address to its state.

// listenAsConfigured binds Listen, if the options give it or Address, so that Open can report a failure.
func (in *Instance) listenAsConfigured() error {
	if in.cfg.Engine.Listen == "" {
		return nil
	}
	err := in.address.listen(in.cfg.Engine.Listen)
	if err == nil && in.cfg.Engine.Address != "" {
		in.setAddress(hostport.Canonical(in.cfg.Engine.Address))
	}
	return err
}

// Address returns the address of this instance, or "" until it has one.
func (in *Instance) Address() string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.state.Address()
}

// changeAddress carries out what an answer of Discover means for the address.
func (in *Instance) changeAddress(change addressChange) {
	in.mu.Lock()
	before := in.state.Address()
	in.mu.Unlock()
	switch change.address {
	case "":
	case before: // the name has a new IP address
		in.watchOwnIP(before)
	default:
		in.setAddress(change.address)
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	in.state.AddressErr = change.err
	if change.stopsReplica {
		in.state.StopReplica(state.ErrAbandoned)
		in.applyStateLocked()
	}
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
		in.address.moving = false
	}
	in.state.SetAddress(in.now(), address)
	in.applyStateLocked()
	delete(in.contacts.byAddress, address)
	in.mu.Unlock()
	in.watchOwnIP(address)
}

// watchOwnIP makes ownIPLoop look for the IP address at which the instance now listens.
func (in *Instance) watchOwnIP(address string) {
	ip := in.address.ipToWatch(address)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.address.watchedIP = ip
	in.state.HasLostIP = false
}

// ownIPLoop notes whether the machine still has the instance's IP address. listLoop cannot do that, since Discover may
// hang without a network.
func (in *Instance) ownIPLoop() {
	for in.Sleep(in.schedule.Until(in.times.Unit)) {
		in.mu.Lock()
		ip := in.address.watchedIP
		in.mu.Unlock()
		if !ip.IsValid() {
			continue
		}
		isOwn, err := in.address.resolver.ownIPs()
		in.mu.Lock()
		if err == nil && in.address.watchedIP == ip {
			in.state.HasLostIP = !isOwn(ip)
		}
		in.mu.Unlock()
	}
}
