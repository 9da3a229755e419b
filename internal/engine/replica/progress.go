package replica

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// A progressTracker records the followers' replication progress, as observed in their responses while this replica was
// the leader. It tracks each shard separately.
type progressTracker struct {
	mu           sync.Mutex
	acked        map[raftio.NodeInfo]uint64 // last acknowledged index, by follower and group
	snapshotSent map[raftio.NodeInfo]uint64 // index of the last snapshot sent, by follower and group
	lastResponse map[uint64]time.Time       // time of each follower's last response; nil unless leading
}

// recordResponses records the replication and heartbeat responses in an incoming batch.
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
		if m.Type == raftpb.ReplicateResp && !m.Reject {
			if p.acked == nil {
				p.acked = make(map[raftio.NodeInfo]uint64)
			}
			p.acked[raftio.GetNodeInfo(m.ShardID, m.From)] = m.LogIndex
		}
		p.mu.Unlock()
	}
}

// ackedIndex returns the last index of a group's log that a follower has acknowledged.
func (p *progressTracker) ackedIndex(shard, follower uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.acked[raftio.GetNodeInfo(shard, follower)]
}

// recordSnapshot records that the snapshot with the given index is being sent to a follower.
func (p *progressTracker) recordSnapshot(shard, follower, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.snapshotSent == nil {
		p.snapshotSent = make(map[raftio.NodeInfo]uint64)
	}
	p.snapshotSent[raftio.GetNodeInfo(shard, follower)] = index
}

// positions returns, for each follower, the index after which it still needs a group's entries.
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

// positionsAfterSnapshot is like positions, but includes only followers that were sent a snapshot and are still
// catching up. A follower has caught up once it has acknowledged both the snapshot's index and targetIndex, and its
// snapshot is then forgotten.
func (p *progressTracker) positionsAfterSnapshot(shard, targetIndex uint64) map[uint64]uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	positions := make(map[uint64]uint64)
	for key, snapshot := range p.snapshotSent {
		switch {
		case key.ShardID != shard:
		case p.acked[key] >= max(snapshot, targetIndex):
			delete(p.snapshotSent, key)
		default:
			positions[key.ReplicaID] = max(snapshot, p.acked[key])
		}
	}
	return positions
}

// startTrackingResponseTimes starts recording when each follower last responded. A follower with no record counts as
// having responded now.
func (p *progressTracker) startTrackingResponseTimes(followers []uint64) {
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

func (p *progressTracker) stopTrackingResponseTimes() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastResponse = nil
}

// sinceLastResponse returns the time since a follower's last response. Only responses count, because a follower that
// receives nothing from this replica may still send other messages.
func (p *progressTracker) sinceLastResponse(follower uint64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.lastResponse[follower]; !last.IsZero() {
		return time.Since(last)
	}
	return 0
}

// sortByProgress sorts followers by their acknowledged index in a group's log, highest first.
func (p *progressTracker) sortByProgress(shard uint64, followers []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	slices.SortStableFunc(followers, func(a, b uint64) int {
		return cmp.Compare(p.acked[raftio.GetNodeInfo(shard, b)], p.acked[raftio.GetNodeInfo(shard, a)])
	})
}

// TransferTargets implements raft.Engine. It returns the other voters that were recently in contact, those with the
// most complete log first. It sends no messages, since a leader has recent responses from every reachable follower.
func (s *shard) TransferTargets() []uint64 {
	r := s.r
	others := slices.DeleteFunc(sortedIDs(s.Members()), func(id uint64) bool {
		ago := r.peers.SinceContact(id) // negative if there has been no contact
		return id == r.id || ago < 0 || ago > r.electionTimeout/2
	})
	r.transport.followerProgress.sortByProgress(s.id, others)
	return others
}
