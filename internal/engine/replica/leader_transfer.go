package replica

import (
	"context"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// This file keeps a replica that is shutting down from disrupting a leadership transfer. Such a replica declines
// transfers to itself (DeclineLeadership). A leader whose transfer was ignored can then redirect it to another target
// without waiting for a timeout (overridePendingTransfer). See docs/design/sessions.md.

// A leaderTransfer is a transfer that this replica requested as the leader.
type leaderTransfer struct {
	term uint64
	at   time.Time
}

// DeclineLeadership implements raft.Host. It rejects all later transfers to this replica, and waits for the accepted
// ones to succeed or fail.
func (r *Replica) DeclineLeadership(ctx context.Context) {
	for r.transport.filters.DeclineLeadership() {
		if !r.sleepPollInterval(ctx) {
			return
		}
	}
}

// overridePendingTransfer sends TimeoutNow directly to a new target if dragonboat may still be waiting for an earlier
// target. Dragonboat ignores a new target for half an election timeout, and accepts no entries meanwhile. TimeoutNow
// only makes its receiver campaign early, which is always safe.
func (s *shard) overridePendingTransfer(ctx context.Context, to uint64) {
	r := s.r
	leader, term := s.Leader()
	if leader != r.id {
		return
	}
	previous := s.lastTransfer.Swap(&leaderTransfer{term, time.Now()})
	if previous == nil || previous.term != term {
		return
	}
	for time.Since(previous.at) < r.electionTimeout {
		if currentLeader, currentTerm := s.Leader(); currentLeader != r.id || currentTerm != term {
			return
		}
		// A target that lacks entries would depose this replica and then lose the vote.
		if last, _ := r.transport.logStore.Last(s.id, r.id); r.transport.followerProgress.ackedIndex(s.id, to) >= last {
			batch := r.transport.newBatch(r.self.Address, raftpb.Message{Type: raftpb.TimeoutNow, ShardID: s.id, From: r.id, To: to, Term: term})
			if payload, err := batch.Marshal(); err == nil && !r.transport.raftDisabled.Load() {
				r.sendAsync(to, kindBatch, payload)
			}
			return
		}
		if !r.sleepPollInterval(ctx) {
			return
		}
	}
}

// sleepPollInterval sleeps for one polling interval. Its result is that of awaitTimer.
func (r *Replica) sleepPollInterval(ctx context.Context) bool {
	return r.awaitTimer(ctx, time.After(r.electionTimeout/200))
}
