package locktest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// replicas is the deployment of Config.Replicas.
type replicas struct {
	net     *lab.Network
	members map[uint64]string
}

func newReplicas(net *lab.Network, size int) *replicas {
	d := &replicas{net: net, members: make(map[uint64]string)}
	for id := range uint64(size) {
		d.members[id+1] = "replica-" + strconv.FormatUint(id+1, 10) + ":7000"
	}
	return d
}

func (d *replicas) equip(h *host) {
	h.machine, h.disk = &replicaMachine{host: h, replicas: d}, lab.NewDisk()
}

func (*replicas) finishStart(context.Context, *Cluster) error { return nil }

func (*replicas) checkResize() error {
	return errors.New("locktest: the replicas of Config.Replicas are fixed: use Crash and Restart, or set Config.Instances for Add and Remove")
}

func (*replicas) describeDown(ids []uint64) string {
	return fmt.Sprintf("replicas %v are down until Restart", ids)
}

func (*replicas) voters(s quorumlock.Status) map[uint64]uint64 {
	voters := make(map[uint64]uint64)
	for id := range s.Voters {
		voters[id] = id
	}
	return voters
}

func (d *replicas) isElected(id uint64, group int, running map[uint64]quorumlock.Status) bool {
	votes := 0
	for _, s := range running {
		if follows(s, group, id) {
			votes++
		}
	}
	return votes > len(d.members)/2
}

func (d *replicas) partition(side map[uint64]int) {
	d.net.Reconnect()
	for a := range d.members {
		for b := range d.members {
			if side[a] < side[b] {
				d.net.Cut(a, b)
			}
		}
	}
}

func (d *replicas) isolate(id uint64)         { d.net.Isolate(id) }
func (d *replicas) cutOneWay(from, to uint64) { d.net.CutOneWay(from, to) }

// A replicaMachine has a disk that keeps its synced data through a crash.
type replicaMachine struct {
	*host
	replicas *replicas
	crashing atomic.Bool // the current stop simulates a power loss
}

func (m *replicaMachine) open(o quorumlock.Options) (*quorumlock.Node, error) {
	net, members := m.replicas.net, m.replicas.members
	o.Address, o.Members = members[m.id], members
	m.applyOptions(&o)
	// Options that also clear the ID and the members are valid, and released versions accept them.
	if err := checkDeployment(&o); err != nil && (o.ReplicaID != 0 || len(o.Members) > 0) {
		return nil, err
	}
	probe.Install(&o, &lab.Hardware{Listen: net.Listen, Dial: net.Dial, Faults: net.PeerFaults, Disk: m.disk, Clock: m.clock.Now, OnClose: m.onClose})
	probe.Overrides(&o).Platform.SegmentSize = 32 << 10 // each sync copies the segment
	return quorumlock.Open(o)
}

func (m *replicaMachine) close(n *quorumlock.Node, crash bool) error {
	m.crashing.Store(crash)
	defer m.crashing.Store(false)
	return n.Close()
}

// onClose is called while the node closes, once it has stopped sending. It cuts the disk's power after a crash or a
// disk failure, and otherwise unblocks the writes that Cluster.Pause may have stalled, so that Close can finish. It
// also runs if the test closes the Node directly.
func (m *replicaMachine) onClose() {
	if m.crashing.Load() || m.disk.Broken() {
		m.disk.PowerOff()
		return
	}
	m.disk.Resume()
}

func (m *replicaMachine) setPaused(paused bool) {
	if paused {
		m.replicas.net.Pause(m.id)
	} else {
		m.replicas.net.Resume(m.id)
	}
}

// failDisk makes the next write crash the current node.
func (m *replicaMachine) failDisk() <-chan struct{} {
	defer m.lock()()
	n, running, stopped := m.current()
	if running {
		m.disk.Break(func() { m.handleDiskFailure(n) })
	}
	return stopped
}

// handleDiskFailure crashes the node whose disk failed, unless a restart has already replaced it.
func (m *replicaMachine) handleDiskFailure(failed *quorumlock.Node) {
	defer m.lock()()
	if n, _, _ := m.current(); n == failed {
		_ = m.stopLocked(powerLoss) // the engine's exit error is irrelevant after a crash
	}
}
