package replica

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// An progressTracker is how much of each group's log followers have confirmed, as this replica heard it while it led.
type progressTracker struct {
	mu           sync.Mutex
	acked        map[raftio.NodeInfo]uint64 // the last entry, by follower and group
	snapshotSent map[raftio.NodeInfo]uint64 // the index of the last snapshot that was sent, likewise
	lastResponse map[uint64]time.Time       // when followers answered last; nil while this replica does not lead
}

// recordResponses takes note of what followers said.
func (p *progressTracker) recordResponses(batch raftpb.MessageBatch) {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != raftpb.ReplicateResp && m.Type != raftpb.HeartbeatResp {
			continue
		}
		p.mu.Lock()
		if p.lastResponse != nil {
			p.lastResponse[m.From] = time.Now()
		}
		if m.Type != raftpb.ReplicateResp || m.Reject {
			p.mu.Unlock()
			continue
		}
		if p.acked == nil {
			p.acked = make(map[raftio.NodeInfo]uint64)
		}
		p.acked[raftio.GetNodeInfo(m.ShardID, m.From)] = m.LogIndex
		p.mu.Unlock()
	}
}

// ackedIndex returns the last entry of a group's log that a follower has confirmed.
func (p *progressTracker) ackedIndex(shard, follower uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.acked[raftio.GetNodeInfo(shard, follower)]
}

// recordSnapshot notes that a follower is being sent the snapshot with this index.
func (p *progressTracker) recordSnapshot(shard, follower, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.snapshotSent == nil {
		p.snapshotSent = make(map[raftio.NodeInfo]uint64)
	}
	p.snapshotSent[raftio.GetNodeInfo(shard, follower)] = index
}

// positions returns, by follower, the entry behind which it will need a group's log.
func (p *progressTracker) positions(shard uint64) map[uint64]uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	positions := make(map[uint64]uint64)
	for _, known := range []map[raftio.NodeInfo]uint64{p.acked, p.snapshotSent} {
		for key, index := range known {
			if key.ShardID == shard {
				positions[key.ReplicaID] = max(positions[key.ReplicaID], index)
			}
		}
	}
	return positions
}

// restoring is positions for the followers that were sent a snapshot, until they have confirmed an entry at or after caughtUp.
func (p *progressTracker) restoring(shard, caughtUp uint64) map[uint64]uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	positions := make(map[uint64]uint64)
	for key, snapshot := range p.snapshotSent {
		switch {
		case key.ShardID != shard:
		case p.acked[key] >= max(snapshot, caughtUp):
			delete(p.snapshotSent, key)
		default:
			positions[key.ReplicaID] = max(snapshot, p.acked[key])
		}
	}
	return positions
}

// startTiming begins to count for how long followers have not answered, and forget ends it.
func (p *progressTracker) startTiming(followers []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lastResponse == nil {
		p.lastResponse = make(map[uint64]time.Time)
	}
	for _, id := range followers {
		if p.lastResponse[id].IsZero() {
			p.lastResponse[id] = time.Now()
		}
	}
}

func (p *progressTracker) stopTiming() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastResponse = nil
}

// silence is for how long a follower has not answered. It may be heard all the same, and not hear this replica.
func (p *progressTracker) silence(follower uint64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.lastResponse[follower]; !last.IsZero() {
		return time.Since(last)
	}
	return 0
}

// sortByProgress puts those who have confirmed most of a group's log first.
func (p *progressTracker) sortByProgress(shard uint64, followers []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	slices.SortStableFunc(followers, func(a, b uint64) int {
		return cmp.Compare(p.acked[raftio.GetNodeInfo(shard, b)], p.acked[raftio.GetNodeInfo(shard, a)])
	})
}

// Successors asks nobody. A leader has just heard of every follower that it can reach.
func (s *shard) Successors() []uint64 {
	r := s.r
	others := slices.DeleteFunc(sortedIDs(s.Members()), func(id uint64) bool {
		ago := r.peers.Heard(id)
		return id == r.id || ago < 0 || ago > r.electionTimeout/2
	})
	r.transport.progress.sortByProgress(s.id, others)
	return others
}
