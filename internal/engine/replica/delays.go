package replica

import (
	"encoding/json"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Each replica measures its own CPU scheduling and disk latencies (raft.Delays), which its peers need to know.
// Followers exchange no messages with each other. Each replica therefore sends a delay report to the leader of the
// first Raft group (r.shards[0]). That leader includes the delays of all voters in the liveness report that it
// periodically sends to the followers.

const (
	// maxDelaysFrame bounds a delay report, in bytes.
	maxDelaysFrame = 1 << 10
	// significantDelay is the smallest increase of a delay that is reported ahead of the regular schedule.
	significantDelay = 5 * time.Millisecond
)

// A delayTracker holds the latest reported delays of each replica, including this one.
type delayTracker struct {
	changed chan struct{} // signaled when the liveness report should be sent early

	mu      sync.Mutex // leaf lock
	reports map[uint64]timedDelays
	sent    timedDelays // the last delay report that this replica sent
	sentTo  uint64      // the leader at the time of that report
}

type timedDelays struct {
	raft.Delays
	at time.Time
}

// isSignificantChange reports whether a change must be published immediately. Otherwise peers might transfer a role,
// such as leadership, to a replica that has become slow. A change is significant if a latency has more than doubled, or
// if writes or reads started or stopped stalling. Any change of two fields is significant too: CoolingDown (the replica
// has just handed off a role, and declines new ones) and PreviouslySlowedBy (the roles whose load made the replica
// slow, as shown by its recovery once it handed them off).
func isSignificantChange(before, now raft.Delays) bool {
	return now.Scheduling >= 2*before.Scheduling+significantDelay || now.Sync >= 2*before.Sync+significantDelay ||
		(now.Stall > 0) != (before.Stall > 0) || (now.ReadStall > 0) != (before.ReadStall > 0) ||
		now.CoolingDown != before.CoolingDown || now.PreviouslySlowedBy != before.PreviouslySlowedBy
}

// record stores a delay report unless a more recent one is known.
func (t *delayTracker) record(replica uint64, report raft.DelayReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before, at := t.reports[replica], time.Now().Add(-max(report.Age, 0))
	if at.Before(before.at) {
		return
	}
	t.reports[replica] = timedDelays{report.Delays, at}
	if isSignificantChange(before.Delays, report.Delays) {
		proc.Signal(t.changed)
	}
}

// scheduling returns the scheduling delay that a replica last reported.
func (t *delayTracker) scheduling(replica uint64) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(t.reports[replica].Scheduling, 0)
}

func (t *delayTracker) all() map[uint64]raft.DelayReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[uint64]raft.DelayReport, len(t.reports))
	for id, d := range t.reports {
		all[id] = raft.DelayReport{Delays: d.Delays, Age: time.Since(d.at)}
	}
	return all
}

// shouldSend reports whether d is due to be sent to the leader, and if so records it as sent.
func (t *delayTracker) shouldSend(leader uint64, d raft.Delays, every time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if leader == t.sentTo && time.Since(t.sent.at) < every && !isSignificantChange(t.sent.Delays, d) {
		return false
	}
	t.sent, t.sentTo = timedDelays{d, time.Now()}, leader
	return true
}

// ReportDelays implements raft.Host. It sends d to the leader about once per election timeout, less often while the
// delays are negligible, and immediately after a significant change.
func (r *Replica) ReportDelays(d raft.Delays) {
	if !r.beginCall() {
		return
	}
	defer r.endCall()
	r.delays.record(r.id, raft.DelayReport{Delays: d})
	leader, _ := r.shards[0].Leader()
	every := r.electionTimeout * 9 / 10
	if d.Total() < significantDelay && d.Stall == 0 { // report less often, since each report wakes an idle leader
		every *= 3
	}
	if r.transport.raftDisabled.Load() || !r.delays.shouldSend(leader, d, every) {
		return
	}
	receivers := []uint64{leader}
	// A CPU-starved replica sends to all voters, to keep a connection open to any future leader. The starved replica
	// would be too slow to complete the handshake of a new connection. A replica with a stalled disk also sends to all
	// voters: Raft is blocked on the disk, so the replica would never learn of a new leader.
	if r.schedulingSlack(1 /* wakeup */) > r.electionTimeout/10 || d.Stall > 0 {
		receivers = sortedIDs(r.shards[0].Members()) // only voters
	}
	text, _ := json.Marshal(d)
	for _, id := range receivers {
		if id != 0 && id != r.id {
			r.sendAsync(id, kindDelays, text)
		}
	}
}

// handleDelayReport decodes and stores a peer's delay report.
func (r *Replica) handleDelayReport(from uint64, text []byte) error {
	var report raft.DelayReport
	if len(text) > maxDelaysFrame || json.Unmarshal(text, &report.Delays) != nil {
		return errInvalidMessage
	}
	r.delays.record(from, report)
	return nil
}
