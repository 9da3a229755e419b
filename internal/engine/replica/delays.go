package replica

import (
	"encoding/json"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Followers do not hear each other. So each sends its delays to the leader of the first group, whose account passes on
// those of all voters. An older version sends none, and ignores them.

const (
	// maxDelaysFrame bounds a report, in bytes.
	maxDelaysFrame = 1 << 10
	// newsworthy is the least rise of a delay that does not wait for the next regular report.
	newsworthy = 5 * time.Millisecond
)

// A delayBook has the latest report of each replica, and of this one.
type delayBook struct {
	news chan struct{} // has a token when the account is not to wait for its turn

	mu     sync.Mutex // nothing is called with it held
	of     map[uint64]datedDelays
	sent   datedDelays // what this replica has sent last,
	sentTo uint64      // and to whom
}

type datedDelays struct {
	raft.Delays
	at time.Time
}

// isNews reports whether others are to hear of a change at once: they might hand something to a replica that has become slow.
func isNews(before, now raft.Delays) bool {
	return now.Scheduling >= 2*before.Scheduling+newsworthy || now.Sync >= 2*before.Sync+newsworthy ||
		(now.Stall > 0) != (before.Stall > 0) || (now.ReadStall > 0) != (before.ReadStall > 0) ||
		now.Resting != before.Resting || now.RelievedOf != before.RelievedOf
}

// note keeps a report unless a later one is known.
func (b *delayBook) note(replica uint64, report raft.DelayReport) {
	b.mu.Lock()
	defer b.mu.Unlock()
	before, at := b.of[replica], time.Now().Add(-max(report.Age, 0))
	if at.Before(before.at) {
		return
	}
	b.of[replica] = datedDelays{report.Delays, at}
	if isNews(before.Delays, report.Delays) {
		proc.Signal(b.news)
	}
}

// scheduling returns the scheduling delay that a replica has reported last.
func (b *delayBook) scheduling(replica uint64) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(b.of[replica].Scheduling, 0)
}

// due reports whether delays are to be sent to a leader now, and notes that they are.
func (b *delayBook) due(leader uint64, d raft.Delays, every time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if leader == b.sentTo && time.Since(b.sent.at) < every && !isNews(b.sent.Delays, d) {
		return false
	}
	b.sent, b.sentTo = datedDelays{d, time.Now()}, leader
	return true
}

// ReportDelays implements raft.Host.
func (r *Replica) ReportDelays(d raft.Delays) {
	if !r.enter() {
		return
	}
	defer r.leave()
	r.delays.note(r.id, raft.DelayReport{Delays: d})
	leader, _ := r.shards[0].Leader()
	every := r.try * 9 / 10
	if d.Total() < newsworthy && d.Stall == 0 { // an idle leader wakes for each report
		every *= 3
	}
	if r.carrier.isolated.Load() || !r.delays.due(leader, d, every) {
		return
	}
	receivers := []uint64{leader}
	// For a starved replica it is late for a handshake once another one leads. One whose disk is stalled never learns of that.
	if r.allowance(1) > r.try/10 || d.Stall > 0 {
		receivers = ids(r.shards[0].Members())
	}
	text, _ := json.Marshal(d)
	for _, id := range receivers {
		if id != 0 && id != r.id {
			r.sendAsync(id, kindDelays, text)
		}
	}
}

// Delays implements raft.Host.
func (r *Replica) Delays() map[uint64]raft.DelayReport {
	r.delays.mu.Lock()
	defer r.delays.mu.Unlock()
	all := make(map[uint64]raft.DelayReport, len(r.delays.of))
	for id, d := range r.delays.of {
		all[id] = raft.DelayReport{Delays: d.Delays, Age: time.Since(d.at)}
	}
	return all
}

// receiveDelays takes the report of another replica.
func (r *Replica) receiveDelays(from uint64, text []byte) error {
	var report raft.DelayReport
	if len(text) > maxDelaysFrame || json.Unmarshal(text, &report.Delays) != nil {
		return errForged
	}
	r.delays.note(from, report)
	return nil
}
