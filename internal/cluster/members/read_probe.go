package members

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A readProbe tells whether there is a quorum when hearing a leader proves little. Leaders that get their answers too late step
// down and are elected again, each before it counts as lost. A starved replica extends its timeouts, and hears them even longer.
type readProbe struct {
	local *local.Replica

	mu      sync.Mutex
	running bool
	since   time.Duration // the node's age when the last series of reads began
	term    uint64        // at that time
	ready   bool          // at that time
}

func (p *readProbe) starved() bool {
	return p.local.Scheduling.Allowance(raft.ReadWaits) >= p.local.ElectionTimeout/2
}

// start makes linearizable reads until one succeeds, if there has been an election or this process is starved.
func (p *readProbe) start() {
	_, term := p.local.Engine(0).Leader()
	ready, starved := p.local.Holder.IsReady(), p.local.Holder.Started() && p.starved()
	p.mu.Lock()
	due := !p.running && (starved || ready && term != p.term)
	if due || p.running && ready != p.ready { // the wait for the first leader is no silence
		p.running, p.since, p.term, p.ready = true, p.local.Age(), term, ready
	}
	p.mu.Unlock()
	if due {
		p.local.Go(p.run)
	}
}

func (p *readProbe) run() {
	ls := p.local
	for ls.Engine(0).Barrier(ls.Ctx) != nil && ls.Sleep(ls.ElectionTimeout/4) {
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = false
}

// silence returns for how long no read of a ready replica has succeeded, less what the scheduling delay explains. Within one term
// that counts only for a starved process: another one is more likely catching up.
func (p *readProbe) silence() time.Duration {
	_, term := p.local.Engine(0).Leader()
	pending, firstTerm := p.pending()
	if pending == 0 || !p.local.Holder.IsReady() || !p.starved() && term == firstTerm {
		return 0
	}
	return pending - p.local.Scheduling.Allowance(raft.ReadWaits)
}

// stall returns for how long no read has succeeded, if this process is starved and its scheduling delay does not explain that.
// Otherwise it is 0.
func (p *readProbe) stall() time.Duration {
	if pending, _ := p.pending(); p.starved() && pending >= p.local.LossTimeout()/3+p.local.Scheduling.Allowance(raft.ReadWaits) {
		return pending
	}
	return 0
}

// pending returns for how long the present series of reads has lasted, or 0, and in which term it began.
func (p *readProbe) pending() (time.Duration, uint64) {
	ready := p.local.Holder.IsReady()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running || ready != p.ready {
		return 0, 0
	}
	return p.local.Age() - p.since, p.term
}
