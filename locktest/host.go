package locktest

import (
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A host is the simulated hardware of one replica. It persists across the replica's restarts.
type host struct {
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

// The values of the crash argument of stop.
const (
	cleanStop = false
	powerLoss = true
)

func (h *host) isRunning() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.running
}

// start opens the replica from the data on its disk. If the replica is running, start closes it first.
func (h *host) start() error {
	h.lifecycleMu.Lock()
	defer h.lifecycleMu.Unlock()
	if err := h.stopLocked(cleanStop); err != nil {
		return err
	}
	h.disk.PowerOn()
	o := h.options
	if h.configure != nil {
		h.configure(&o)
	}
	// Inject the simulated hardware into the options, through a hook for tests.
	probe.Install(&o, &lab.Hardware{
		Listen:  h.net.Listen,
		Dial:    h.net.Dial,
		Faults:  h.net.PeerFaults,
		Disk:    h.disk,
		Clock:   h.clock.Now,
		OnClose: h.onClose,
	})
	n, err := quorumlock.Open(o)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.node, h.running, h.crashing, h.stopped = n, true, false, make(chan struct{})
	h.links.SetPaused(o.ReplicaID, false)
	return nil
}

// stop closes the replica, simulating a power loss if crash is set.
func (h *host) stop(crash bool) error {
	h.lifecycleMu.Lock()
	defer h.lifecycleMu.Unlock()
	return h.stopLocked(crash)
}

// stopLocked implements stop. The caller must hold h.lifecycleMu.
func (h *host) stopLocked(crash bool) error {
	h.mu.Lock()
	n, running, stopped := h.node, h.running, h.stopped
	h.running, h.crashing = false, crash
	h.mu.Unlock()
	if !running {
		return nil
	}
	defer close(stopped)
	h.links.SetPaused(h.options.ReplicaID, crash) // a crashed replica does not notify its clients
	err := n.Close()
	// Undo any Cluster.Pause. The messages that it held back are lost, since the node is closed.
	h.net.Resume(h.options.ReplicaID)
	return err
}

// failDisk makes the next write crash the current node. It returns a channel that is closed when that node has stopped.
func (h *host) failDisk() <-chan struct{} {
	h.lifecycleMu.Lock()
	defer h.lifecycleMu.Unlock()
	h.mu.Lock()
	n, running, stopped := h.node, h.running, h.stopped
	h.mu.Unlock()
	if running {
		h.disk.Break(func() { h.handleDiskFailure(n) })
	}
	return stopped
}

// handleDiskFailure crashes the node whose disk failed, unless a restart has already replaced it.
func (h *host) handleDiskFailure(node *quorumlock.Node) {
	h.lifecycleMu.Lock()
	defer h.lifecycleMu.Unlock()
	h.mu.Lock()
	isCurrent := h.node == node
	h.mu.Unlock()
	if isCurrent {
		_ = h.stopLocked(powerLoss) // the engine's exit error is irrelevant after a crash
	}
}

// onClose is called while the node closes, once it has stopped sending. It cuts the disk's power after a crash or a
// disk failure, and otherwise unblocks the writes that Cluster.Pause may have stalled, so that Close can finish. It
// also runs if the test closes the Node directly.
func (h *host) onClose() {
	h.mu.Lock()
	crashing := h.crashing
	h.mu.Unlock()
	if crashing || h.disk.Broken() {
		h.disk.PowerOff()
		return
	}
	h.disk.Resume()
}
