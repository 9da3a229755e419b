package locktest

import (
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A host runs one replica or instance. It persists across restarts.
type host struct {
	id        uint64
	dir       string
	configure func(*quorumlock.Options) // Config.Options; may be nil
	links     *lab.Links                // simulated connections of clients
	machine   machine
	disk      *lab.Disk
	clock     *lab.Clock // measures the replica's leases

	// lifecycle is a lock that serializes start and stop. These may wait for a timer, and a goroutine that waits for a
	// sync.Mutex meanwhile would stop the clock of a synctest bubble.
	lifecycle chan struct{}
	ended     error // why the host never starts again; guarded by lifecycle

	mu      sync.Mutex
	node    *quorumlock.Node
	running bool
	stopped chan struct{} // closed when the current node has stopped
}

// The values of the crash argument of stop.
const (
	cleanStop = false
	powerLoss = true
)

func (h *host) lock() (unlock func()) {
	h.lifecycle <- struct{}{}
	return func() { <-h.lifecycle }
}

func (h *host) current() (node *quorumlock.Node, running bool, stopped chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.node, h.running, h.stopped
}

func (h *host) isRunning() bool {
	_, running, _ := h.current()
	return running
}

// start opens the node from the data on its disk. If the node is running, start closes it first.
func (h *host) start() error {
	defer h.lock()()
	if h.ended != nil {
		return h.ended
	}
	if err := h.stopLocked(cleanStop); err != nil {
		return err
	}
	h.disk.PowerOn()
	o := quorumlock.Options{ReplicaID: h.id, Dir: h.dir, ElectionTimeout: DefaultElectionTimeout, SessionTTL: DefaultSessionTTL}
	lowerTokens(&o)
	n, err := h.machine.open(o)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.node, h.running, h.stopped = n, true, make(chan struct{})
	h.links.SetPaused(h.id, false)
	return nil
}

// applyOptions calls Config.Options.
func (h *host) applyOptions(o *quorumlock.Options) {
	if h.configure != nil {
		h.configure(o)
	}
	probe.AllowSimulatedNetwork(o)
}

// stop closes the node, simulating a power loss if crash is set.
func (h *host) stop(crash bool) error {
	defer h.lock()()
	return h.stopLocked(crash)
}

// end is like stop, and makes each later start fail with why.
func (h *host) end(crash bool, why error) error {
	defer h.lock()()
	h.ended = why
	return h.stopLocked(crash)
}

// stopLocked implements stop. The caller must hold h.lifecycle.
func (h *host) stopLocked(crash bool) error {
	h.mu.Lock()
	n, running, stopped := h.node, h.running, h.stopped
	h.running = false
	h.mu.Unlock()
	if !running {
		return nil
	}
	defer close(stopped)
	h.links.SetPaused(h.id, crash) // a crashed replica does not notify its clients
	err := h.machine.close(n, crash)
	h.machine.setPaused(false)
	return err
}

// hosts has all hosts that a cluster has had.
type hosts struct {
	mu     sync.Mutex
	all    []*host  // by ID, from 1
	listed []uint64 // those that were not removed
}

func (hs *hosts) add(create func(id uint64) *host) *host {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := create(uint64(len(hs.all) + 1))
	hs.all, hs.listed = append(hs.all, h), append(hs.listed, h.id)
	return h
}

// get returns nil for an unknown ID.
func (hs *hosts) get(id uint64) *host {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if id == 0 || id > uint64(len(hs.all)) {
		return nil
	}
	return hs.all[id-1]
}

func (hs *hosts) list() []uint64 {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	return slices.Clone(hs.listed)
}

func (hs *hosts) unlist(id uint64) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	hs.listed = slices.DeleteFunc(hs.listed, func(listed uint64) bool { return listed == id })
}
