package locktest

import (
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A machine is the simulated hardware of one replica. It persists across the replica's restarts.
type machine struct {
	options   quorumlock.Options
	configure func(*quorumlock.Options) // Config.Options; may be nil
	net       *lab.Network              // simulated network between the replicas
	links     *lab.Links                // simulated connections of clients
	disk      *lab.Disk
	clock     *lab.Clock // measures the replica's leases

	lifecycleMu sync.Mutex // serializes start and stop

	mu       sync.Mutex
	node     *quorumlock.Node
	running  bool
	crashing bool          // the current stop simulates a power loss
	stopped  chan struct{} // closed when the current node has stopped
}

func (m *machine) isRunning() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.running
}

// start opens the replica from the data on its disk. If the replica is running, start closes it first.
func (m *machine) start() error {
	m.lifecycleMu.Lock()
	defer m.lifecycleMu.Unlock()
	if err := m.stopLocked(false); err != nil {
		return err
	}
	m.disk.PowerOn()
	o := m.options
	if m.configure != nil {
		m.configure(&o)
	}
	probe.Install(&o, &lab.Hardware{
		Listen:  m.net.Listen,
		Dial:    m.net.Dial,
		Faults:  m.net.PeerFaults,
		Disk:    m.disk,
		Clock:   m.clock.Convert,
		OnClose: m.onClose,
	})
	n, err := quorumlock.Open(o)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.node, m.running, m.crashing, m.stopped = n, true, false, make(chan struct{})
	m.links.SetPaused(o.ReplicaID, false)
	return nil
}

// stop closes the replica, simulating a power loss if crash is set.
func (m *machine) stop(crash bool) error {
	m.lifecycleMu.Lock()
	defer m.lifecycleMu.Unlock()
	return m.stopLocked(crash)
}

// stopLocked implements stop. The caller must hold m.lifecycleMu.
func (m *machine) stopLocked(crash bool) error {
	m.mu.Lock()
	n, running, stopped := m.node, m.running, m.stopped
	m.running, m.crashing = false, crash
	m.mu.Unlock()
	if !running {
		return nil
	}
	defer close(stopped)
	m.links.SetPaused(m.options.ReplicaID, crash) // a crashed replica does not notify its clients
	err := n.Close()
	m.net.Resume(m.options.ReplicaID) // discards the held-back messages, since the node is closed
	return err
}

// failDisk makes the next write crash the current node. It returns a channel that is closed when that node has stopped.
func (m *machine) failDisk() <-chan struct{} {
	m.lifecycleMu.Lock()
	defer m.lifecycleMu.Unlock()
	m.mu.Lock()
	n, running, stopped := m.node, m.running, m.stopped
	m.mu.Unlock()
	if running {
		m.disk.Break(func() { m.handleDiskFailure(n) })
	}
	return stopped
}

// handleDiskFailure crashes the node whose disk failed, unless a restart has already replaced it.
func (m *machine) handleDiskFailure(node *quorumlock.Node) {
	m.lifecycleMu.Lock()
	defer m.lifecycleMu.Unlock()
	m.mu.Lock()
	isCurrent := m.node == node
	m.mu.Unlock()
	if isCurrent {
		_ = m.stopLocked(true) // the engine's exit error is irrelevant after a crash
	}
}

// onClose is called while the node closes, once it has stopped sending. It cuts the disk's power after a crash or a
// disk failure, and otherwise resumes the disk. It also runs if the test closes the Node directly.
func (m *machine) onClose() {
	m.mu.Lock()
	crashing := m.crashing
	m.mu.Unlock()
	if crashing || m.disk.Broken() {
		m.disk.PowerOff()
		return
	}
	m.disk.Resume()
}
