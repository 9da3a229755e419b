package replica

import (
	"context"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// This file keeps a replica that is shutting down from disrupting a leadership transfer. Such a replica declines
// transfers to itself (DeclineLeadership). A leader whose transfer was ignored can then redirect it to another target
// without waiting for a timeout (overridePendingTransfer). See docs/design/sessions.md.

// leaderTransfers tracks the latest leadership transfers from and to this replica in one shard (Raft group).
type leaderTransfers struct {
	mu        sync.Mutex     // leaf lock
	requested leaderTransfer // last transfer that this replica requested as the leader
	accepted  leaderTransfer // last transfer whose TimeoutNow was passed to dragonboat
	declining bool           // this replica accepts no more transfers
}

type leaderTransfer struct {
	target, term uint64
	at           time.Time
}

// accept reports whether an incoming TimeoutNow may be passed to dragonboat, and if so records it.
func (t *leaderTransfers) accept(m *raftpb.Message) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.declining && m.Term >= t.accepted.term {
		t.accepted = leaderTransfer{m.To, m.Term, time.Now()}
	}
	return !t.declining
}

// decline makes all later calls of accept report false, and returns the last accepted transfer.
func (t *leaderTransfers) decline() leaderTransfer {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.declining = true
	return t.accepted
}

// request records a transfer from this replica, and returns the previous one.
func (t *leaderTransfers) request(target, term uint64) (previous leaderTransfer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	previous, t.requested = t.requested, leaderTransfer{target, term, time.Now()}
	return previous
}

// DeclineLeadership implements raft.Host. It rejects all later transfers to this replica, and waits for the accepted
// ones to succeed or fail.
func (r *Replica) DeclineLeadership(ctx context.Context) {
	accepted := make([]leaderTransfer, len(r.shards))
	for i, s := range r.shards {
		accepted[i] = s.transfers.decline()
	}
	for i, s := range r.shards {
		for s.takingOver(accepted[i]) {
			if !r.sleepPollInterval(ctx) {
				return
			}
		}
	}
}

// takingOver reports whether an accepted transfer may still make this replica the leader.
func (s *shard) takingOver(t leaderTransfer) bool {
	leader, term := s.Leader()
	if term <= t.term {
		// No campaign has started yet, but one still may. Dragonboat can ignore a TimeoutNow, so this replica passes
		// the accepted message to it a few more times (see repeatTimeoutNow).
		return time.Since(t.at) < s.r.timeoutNowRedeliveryWindow()
	}
	return leader == 0 && time.Since(t.at) < s.r.electionTimeout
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
	previous := s.transfers.request(to, term)
	if previous.term != term {
		return
	}
	for time.Since(previous.at) < r.electionTimeout {
		if currentLeader, currentTerm := s.Leader(); currentLeader != r.id || currentTerm != term {
			return
		}
		// A target that lacks entries would depose this replica and then lose the vote.
		if last, _ := r.transport.logStore.Last(s.id, r.id); r.transport.followerProgress.ackedIndex(s.id, to) >= last {
			s.sendTimeoutNow(to, term)
			return
		}
		if !r.sleepPollInterval(ctx) {
			return
		}
	}
}

func (s *shard) sendTimeoutNow(to, term uint64) {
	r := s.r
	batch := raftpb.MessageBatch{
		DeploymentId: r.transport.deploymentID, SourceAddress: r.self.Address, BinVer: raftio.TransportBinVersion,
		Requests: []raftpb.Message{{Type: raftpb.TimeoutNow, ShardID: s.id, From: r.id, To: to, Term: term}},
	}
	payload, err := batch.Marshal()
	if err != nil || r.transport.raftDisabled.Load() {
		return
	}
	r.sendAsync(to, kindBatch, payload)
}

// sleepPollInterval sleeps for one polling interval. It reports false if ctx is done or the replica is closing.
func (r *Replica) sleepPollInterval(ctx context.Context) bool {
	select {
	case <-time.After(r.electionTimeout / 200):
		return true
	case <-ctx.Done():
	case <-r.closing:
	}
	return false
}
