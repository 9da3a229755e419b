package members

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/local"
	"github.com/quorumlock/quorumlock/internal/raft"
)

// A readProbe tells whether there is a quorum when hearing a leader proves little. Leaders that get their answers too late step
// down and are elected again, each before it counts as lost. A starved replica extends its timeouts, and hears them even longer.
type readProbe struct {
	local *local.State

	mu      sync.Mutex
	running bool
	since   time.Duration // the node's age when the last series of reads began
	term    uint64        // at that time
}

func (p *readProbe) starved() bool {
	return p.local.Scheduling.Allowance(raft.ReadWaits) >= p.local.ElectionTimeout/2
}

// start makes linearizable reads until one succeeds, if there has been an election or this process is starved.
func (p *readProbe) start() {
	_, term := p.local.Groups[0].Engine.Leader()
	ready, starved := p.local.Holder.IsReady(), p.starved()
	p.mu.Lock()
	due := !p.running && ready && (starved || term != p.term)
	if due {
		p.running, p.since, p.term = true, p.local.Age(), term
	}
	p.mu.Unlock()
	if due {
		p.local.Go(p.run)
	}
}

func (p *readProbe) run() {
	ls := p.local
	for ls.Groups[0].Engine.Barrier(ls.Ctx) != nil && ls.Sleep(ls.ElectionTimeout/4) {
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = false
}

// silence returns for how long no read has succeeded, less what the scheduling delay explains. Within one term that counts only
// for a starved process: another one is more likely catching up.
func (p *readProbe) silence() time.Duration {
	_, term := p.local.Groups[0].Engine.Leader()
	starved := p.starved()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running || !starved && term == p.term {
		return 0
	}
	return p.local.Age() - p.since - p.local.Scheduling.Allowance(raft.ReadWaits)
}
