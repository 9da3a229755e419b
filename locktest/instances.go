package locktest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// instances is the deployment of Config.Instances.
type instances struct {
	*streamNetwork
	faults *lab.PeerFaults
	listed func() []uint64

	unit          atomic.Int64 // of the times of discovery, which must be the same at all instances; set by the first start
	mayHaveLeases atomic.Bool  // the test has got the nodes, or restores a backup
}

func newInstances(faults *lab.PeerFaults, listed func() []uint64) *instances {
	return &instances{streamNetwork: newStreamNetwork(), faults: faults, listed: listed}
}

func (d *instances) equip(h *host) {
	// The log is in real files, since discovery inspects and removes them.
	m := &instanceMachine{host: h, instances: d, net: d.attach(h.id), files: lab.NewFailingDisk(lab.MachineDisk), bootID: rand.Text()}
	h.machine, h.disk = m, lab.NewVolatileDisk(m.files)
}

// finishStart waits until all instances know all voters, since an instance is ready before it votes.
func (d *instances) finishStart(ctx context.Context, c *Cluster) error {
	defer d.mayHaveLeases.Store(true)
	all := c.Replicas()
	want := min((len(all)-1)|1, quorumlock.MaxVoters)
	return c.await(ctx, fmt.Sprintf("the instances have not chosen %d voters", want), func() bool {
		voting := 0
		for _, id := range all {
			s := c.Node(id).Status()
			if !s.Ready || len(s.Voters) != want || s.ClusterID == "" {
				return false
			}
			if !s.Client {
				voting++
			}
		}
		return voting == want
	})
}

func (*instances) checkResize() error { return nil }

func (*instances) describeDown(ids []uint64) string {
	return fmt.Sprintf("instances %v are down but still listed, which prevents a new cluster: call Remove or Restart", ids)
}

func (d *instances) voters(s quorumlock.Status) map[uint64]uint64 {
	voters := make(map[uint64]uint64)
	for replica, address := range s.Voters {
		voters[replica] = d.hostAt(address)
	}
	return voters
}

func (d *instances) isElected(id uint64, group int, running map[uint64]quorumlock.Status) bool {
	own, votes := running[id], 0
	if own.Client {
		return false
	}
	for replica, voter := range d.voters(own) {
		if s := running[voter]; s.ReplicaID == replica && s.ClusterID == own.ClusterID && follows(s, group, own.ReplicaID) {
			votes++
		}
	}
	return votes > len(own.Voters)/2
}

// discover is Options.Discover.
func (d *instances) discover(context.Context) (addresses []string, _ error) {
	for _, id := range d.listed() {
		addresses = append(addresses, d.address(id))
	}
	return addresses, nil
}

// shortenTimes scales discovery to the election timeout. docs/design/discovery-takeover.md says why that is safe.
func (d *instances) shortenTimes(o *quorumlock.Options) error {
	if o.Restore != "" {
		d.mayHaveLeases.Store(true)
	}
	times := &probe.Overrides(o).Discovery
	times.NothingGranted = func() bool { return !d.mayHaveLeases.Load() }
	// A client's default TTL needs ten of the default election timeouts.
	timeout := cmp.Or(o.ElectionTimeout, quorumlock.DefaultElectionTimeout)
	unit := min(max(timeout, DefaultElectionTimeout), quorumlock.DefaultElectionTimeout)
	d.unit.CompareAndSwap(0, int64(unit))
	if unit != time.Duration(d.unit.Load()) { // one instance's grace period would not cover the clients of another
		return fmt.Errorf("%w: Config.Options sets ElectionTimeout to %v: must be the same at all instances, or at least %v at each",
			quorumlock.ErrOptions, timeout, quorumlock.DefaultElectionTimeout)
	}
	if unit < quorumlock.DefaultElectionTimeout {
		times.Unit, times.AnswerAge = unit, unit
	}
	return nil
}

// An instanceMachine keeps its files through a restart of the process, but not through a crash.
type instanceMachine struct {
	*host
	instances *instances
	net       *simnet.Host
	files     *lab.FailingDisk
	bootID    string
}

func (m *instanceMachine) open(o quorumlock.Options) (*quorumlock.Node, error) {
	d := m.instances
	o.Address, o.Owner = d.address(m.id), "instance-"+strconv.FormatUint(m.id, 10)
	m.applyOptions(&o)
	if err := checkDeployment(&o); err != nil {
		return nil, err
	}
	if o.Address != d.address(m.id) || o.Dir != m.dir {
		return nil, fmt.Errorf("%w: Config.Options sets Address to %q and Dir to %q: it must change neither", quorumlock.ErrOptions, o.Address, o.Dir)
	}
	o.ReplicaID, o.Discover = 0, d.discover
	probe.Install(&o, &lab.Hardware{Listen: m.net.Listen, Dial: m.net.Dial, Lookup: m.net.Lookup, Faults: d.faults, Disk: m.disk, Clock: m.clock.Now})
	platform := &probe.Overrides(&o).Platform
	platform.NetNamespace = 1                                   // an instance keeps its network through a restart, on any operating system
	platform.BootID, platform.OnClose = m.bootID, m.disk.Resume // the test may close a paused Node directly
	probe.StartUndelayed(&o, m.disk)
	if err := d.shortenTimes(&o); err != nil {
		return nil, err
	}
	m.files.Repair()
	m.net.Boot()
	return quorumlock.Open(o)
}

func (m *instanceMachine) close(n *quorumlock.Node, crash bool) error {
	if !crash {
		return n.Close()
	}
	m.net.Crash()
	m.disk.PowerOff()
	return errors.Join(n.Close(), os.RemoveAll(m.dir))
}

func (m *instanceMachine) setPaused(paused bool) { m.net.Freeze(paused) }

func (m *instanceMachine) failDisk() <-chan struct{} {
	defer m.lock()()
	m.files.Fail(syscall.EIO)
	if n, running, _ := m.current(); running {
		if replica := probe.Parts(n).Local; replica != nil {
			return replica.Ctx.Done()
		}
	}
	dead := make(chan struct{})
	close(dead)
	return dead
}
