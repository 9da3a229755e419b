package simulation

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A machine is the hardware of a real replica. Whoever has its process, or its turn, may change it.
type machine struct {
	name    string
	host    *simnet.Host
	dead    []netip.Addr // records of its name that lead nowhere
	disk    *disk
	retired []*disk // that it had before
	crashed atomic.Bool
}

func (m *machine) address() string { return m.name + ":7000" }

// A disk holds the directory of one replica.
type disk struct {
	*lab.Disk // has the log, and loses what was not synced in a crash; the other files are in dir

	dir      string
	of       *deployment
	id       uint64 // the ReplicaID that the operator has given it; 0 with Peers
	replaced bool
}

// A deployment is a cluster of real replicas: what one bootstrap on some machines has made.
type deployment struct {
	*cluster
	machines []*machine
	byPeers  bool
}

// newMachines adds the hosts of one domain to the network, under the conditions that last for the whole run.
func (w *realPlatform) newMachines(domain string) (all []*machine) {
	d := newDice(w.Seed, domain)
	for i := range w.Replicas {
		m := &machine{name: fmt.Sprintf("app-%d.%s.test", i+1, domain)}
		m.host = w.net.NewHost(m.name)
		m.host.SetResolver(simnet.Resolver{Delay: w.lookupDelay()})
		m.host.SetRoundTrip(w.roundTrip())
		m.host.SetBandwidth(w.bandwidth())
		if w.has(proxies) {
			m.host.SetProxy(&simnet.Proxy{Buffer: 16 << 20, IdleTimeout: ifOn(w.Plan, idleTimeouts, 2*w.base(), 10*w.base())})
		}
		for w.has(severalRecords) && len(m.dead) < 2 && d.chance(.7) {
			m.dead = append(m.dead, w.deadAddress(d))
		}
		w.publish(m, m.host.IP())
		all = append(all, m)
	}
	return all
}

func (w *realPlatform) deadAddress(d dice) netip.Addr {
	switch d.IntN(3) {
	case 0:
		return w.net.BlackHole()
	case 1:
		return w.net.Refusing()
	}
	proxy := w.net.NewHost("")
	proxy.SetProxy(&simnet.Proxy{Buffer: 1 << 20})
	return proxy.IP()
}

// publish has the name of a machine lead to ip. Its dead records come first.
func (w *realPlatform) publish(m *machine, ip netip.Addr) {
	w.net.SetName(m.name, append(append([]netip.Addr{}, m.dead...), ip)...)
}

// newDeployment gives each machine an empty disk.
func (w *realPlatform) newDeployment(c *cluster, machines []*machine, byPeers bool) *deployment {
	dep := &deployment{cluster: c, machines: machines, byPeers: byPeers}
	for i, m := range machines {
		w.replaceDisk(m, dep, uint64(i+1))
	}
	return dep
}

// replaceDisk gives a machine an empty disk, and keeps the one that it had.
func (w *realPlatform) replaceDisk(m *machine, of *deployment, id uint64) {
	if m.disk != nil {
		m.retired = append(m.retired, m.disk)
	}
	if of.byPeers {
		id = 0
	}
	m.disk = &disk{Disk: lab.NewDisk(), dir: filepath.Join(w.dir, fmt.Sprint(m.name, "-", len(m.retired))), of: of, id: id}
}

// usePeers changes the options of a cluster that was bootstrapped from Members. Its replicas are down.
func (dep *deployment) usePeers() {
	dep.byPeers = true
	for _, m := range dep.machines {
		m.disk.id = 0
	}
}

// place completes the options of a replica that runs on this machine and disk.
func (m *machine) place(o *quorumlock.Options, on *disk) {
	o.Address, o.Dir, o.Host, o.ReplicaID = m.address(), on.dir, m.name, on.id
	switch all := on.of.machines; {
	case on.id == 0:
		for _, other := range all {
			o.Peers = append(o.Peers, other.address())
		}
	case on.id > uint64(len(all)):
		o.Join, o.Restore = true, ""
	default:
		o.Members = make(map[uint64]string)
		for i, other := range all {
			o.Members[uint64(i+1)] = other.address()
		}
	}
	m.host.Boot()
	on.PowerOn()
	started := time.Now()
	probe.Install(o, &lab.Hardware{Listen: m.host.Listen, Dial: m.host.Dial, Lookup: m.host.Lookup, Disk: on.Disk,
		Clock: func() time.Duration { return time.Hour + time.Since(started) },
		OnClose: func() {
			if m.crashed.Load() {
				on.PowerOff()
			}
		}})
}
