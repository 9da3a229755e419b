package members

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A readProbe uses linearizable reads to test for a quorum in two cases where contact with a leader proves little.
// First, leaders that receive responses too late keep stepping down and being reelected, so no single period without a
// leader is long enough to count as an outage. Second, a replica that is starved of CPU extends its timeouts, and so
// considers a leader alive for even longer.
type readProbe struct {
	local *local.Replica

	mu        sync.Mutex
	running   bool
	startedAt time.Duration // process uptime at the start of the latest series of reads
	term      uint64        // Raft term at the start of the series
	ready     bool          // whether this replica was ready to serve lock calls at the start of the series
}

// starved reports whether scheduling delays could add half an election timeout to a read. Slack returns one such delay
// for each goroutine wakeup in the read.
func (p *readProbe) starved() bool {
	return p.local.Scheduling.Slack(raft.ReadWakeups) >= p.local.ElectionTimeout/2
}

// maybeStart starts a series of reads in the background if there has been an election or this process is starved. The
// series continues until a read succeeds.
func (p *readProbe) maybeStart() {
	_, term := p.local.Engine(firstGroup).Leader()
	ready, starved := p.local.Manager.IsReady(), p.local.Manager.Started() && p.starved()
	p.mu.Lock()
	due := !p.running && (starved || ready && term != p.term)
	// Restart the clock when the replica becomes ready, so that its wait for the first leader does not count as an
	// outage.
	if due || p.running && ready != p.ready {
		p.running, p.startedAt, p.term, p.ready = true, p.local.Uptime(), term, ready
	}
	p.mu.Unlock()
	if due {
		p.local.Go(p.run)
	}
}

func (p *readProbe) run() {
	lr := p.local
	for lr.Engine(firstGroup).Barrier(lr.Ctx) != nil && lr.Sleep(lr.ElectionTimeout/4) {
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = false
}

// cutOffFor returns how long this replica seems to have been cut off from a quorum. That is how long the reads of a
// ready replica have been failing, minus the slack for scheduling delay. It returns 0 if the term has not changed and
// the process is not starved: the replica is then more likely catching up than cut off.
func (p *readProbe) cutOffFor() time.Duration {
	_, term := p.local.Engine(firstGroup).Leader()
	pending, firstTerm := p.pending()
	if pending == 0 || !p.local.Manager.IsReady() || !p.starved() && term == firstTerm {
		return 0
	}
	return pending - p.local.Scheduling.Slack(raft.ReadWakeups)
}

// starvedFor returns how long reads have been failing for lack of CPU. It returns 0 unless this process is starved, and
// the reads have been failing for a third of UnreachableTimeout plus the slack for scheduling delay.
func (p *readProbe) starvedFor() time.Duration {
	if pending, _ := p.pending(); p.starved() && pending >= p.local.UnreachableTimeout()/3+p.local.Scheduling.Slack(raft.ReadWakeups) {
		return pending
	}
	return 0
}

// pending returns the duration of the current series of reads and the term in which it started, or zeros if none is
// running.
func (p *readProbe) pending() (time.Duration, uint64) {
	ready := p.local.Manager.IsReady()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running || ready != p.ready {
		return 0, 0
	}
	return p.local.Uptime() - p.startedAt, p.term
}
