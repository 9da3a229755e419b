package members

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// A readProbe uses linearizable reads to test for a quorum in two cases where contact with a leader proves little.
// First, if the followers' heartbeat responses arrive too late, leaders keep stepping down and being reelected. No
// single period without a leader is then long enough to count as an outage. Second, a replica that is starved of CPU
// extends its timeouts, and so considers a leader alive for even longer.
type readProbe struct {
	local *local.Replica

	mu        sync.Mutex
	running   bool
	startedAt time.Duration // process uptime at the start of the latest series of reads
	term      uint64        // Raft term at the start of the series
	ready     bool          // whether this replica was ready to serve lock calls at the start of the series
}

// starved reports whether waiting for a CPU could add half an election timeout to a read. Scheduling.Slack estimates
// that wait from the number of goroutine wakeups in a read.
func (p *readProbe) starved() bool {
	return p.local.Scheduling.Slack(raft.GoroutineWakeupsPerRead) >= p.local.ElectionTimeout/2
}

// maybeStart starts a series of reads in the background if there has been an election or this process is starved. The
// series continues until a read succeeds.
func (p *readProbe) maybeStart() {
	_, term := p.local.Leader(shard.FirstGroup)
	sessionManager := p.local.Manager // it starts with the Raft engine, and is ready once it can serve lock calls
	ready, starved := sessionManager.IsReady(), sessionManager.Started() && p.starved()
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
	for lr.Engine(shard.FirstGroup).Barrier(lr.Ctx) != nil && lr.Sleep(lr.ElectionTimeout/4) {
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = false
}

// timeWithoutQuorum returns how long this replica seems to have been cut off from a quorum. That is how long the reads
// of a ready replica have been failing, minus the slack for scheduling delay. It returns 0 if the term has not changed
// and the process is not starved: the replica is then more likely catching up than cut off.
func (p *readProbe) timeWithoutQuorum() time.Duration {
	_, term := p.local.Leader(shard.FirstGroup)
	failingFor, firstTerm := p.currentSeries()
	if failingFor == 0 || !p.local.Manager.IsReady() || !p.starved() && term == firstTerm {
		return 0
	}
	return failingFor - p.local.Scheduling.Slack(raft.GoroutineWakeupsPerRead)
}

// timeStarvedOfCPU returns how long reads have been failing for lack of CPU. It returns 0 unless this process is
// starved, and the reads have been failing for a third of UnreachableTimeout plus the slack for scheduling delay.
func (p *readProbe) timeStarvedOfCPU() time.Duration {
	if failingFor, _ := p.currentSeries(); p.starved() && failingFor >= p.local.UnreachableTimeout()/3+p.local.Scheduling.Slack(raft.GoroutineWakeupsPerRead) {
		return failingFor
	}
	return 0
}

// currentSeries returns the duration of the current series of reads and the term in which it started, or zeros if none
// is running.
func (p *readProbe) currentSeries() (elapsed time.Duration, firstTerm uint64) {
	ready := p.local.Manager.IsReady()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running || ready != p.ready {
		return 0, 0
	}
	return p.local.Uptime() - p.startedAt, p.term
}
