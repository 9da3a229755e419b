package members

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/local"
	"github.com/quorumlock/quorumlock/internal/raft"
)

// A readProbe tells a starved replica whether there is a quorum. Such a replica extends its timeouts, so it goes on hearing
// a leader that it answers too late, and that keeps stepping down for that.
type readProbe struct {
	local *local.State

	mu      sync.Mutex
	running bool
	since   time.Duration // the node's age when the present series of reads began
}

func (p *readProbe) needed() bool {
	return p.local.Scheduling.Allowance(raft.ReadWaits) >= p.local.ElectionTimeout/2
}

// start makes linearizable reads until one succeeds, or the process is no longer starved.
func (p *readProbe) start() {
	if !p.needed() {
		return
	}
	p.mu.Lock()
	idle := !p.running
	if idle {
		p.running, p.since = true, p.local.Age()
	}
	p.mu.Unlock()
	if idle {
		p.local.Go(p.run)
	}
}

func (p *readProbe) run() {
	ls := p.local
	for p.needed() && ls.Groups[0].Engine.Barrier(ls.Ctx) != nil && ls.Sleep(ls.ElectionTimeout/4) {
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = false
}

// silence returns for how long no read has succeeded, less what the scheduling delay explains.
func (p *readProbe) silence() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running || !p.needed() {
		return 0
	}
	return p.local.Age() - p.since - p.local.Scheduling.Allowance(raft.ReadWaits)
}
