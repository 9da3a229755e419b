package replica

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// An echo is how much of each group's log followers have confirmed, as this replica heard it while it led.
type echo struct {
	mu        sync.Mutex
	confirmed map[raftio.NodeInfo]uint64 // the last entry, by follower and group
	offered   map[raftio.NodeInfo]uint64 // the index of the last snapshot that was sent, likewise
	answered  map[uint64]time.Time       // when followers answered last; nil while this replica does not lead
}

// heard takes note of what followers said.
func (e *echo) heard(batch raftpb.MessageBatch) {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != raftpb.ReplicateResp && m.Type != raftpb.HeartbeatResp {
			continue
		}
		e.mu.Lock()
		if e.answered != nil {
			e.answered[m.From] = time.Now()
		}
		if m.Type != raftpb.ReplicateResp || m.Reject {
			e.mu.Unlock()
			continue
		}
		if e.confirmed == nil {
			e.confirmed = make(map[raftio.NodeInfo]uint64)
		}
		e.confirmed[raftio.GetNodeInfo(m.ShardID, m.From)] = m.LogIndex
		e.mu.Unlock()
	}
}

// position returns the last entry of a group's log that a follower has confirmed.
func (e *echo) position(shard, follower uint64) uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.confirmed[raftio.GetNodeInfo(shard, follower)]
}

// offer notes that a follower is being sent the snapshot with this index.
func (e *echo) offer(shard, follower, index uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.offered == nil {
		e.offered = make(map[raftio.NodeInfo]uint64)
	}
	e.offered[raftio.GetNodeInfo(shard, follower)] = index
}

// positions returns, by follower, the entry behind which it will need a group's log.
func (e *echo) positions(shard uint64) map[uint64]uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	positions := make(map[uint64]uint64)
	for _, known := range []map[raftio.NodeInfo]uint64{e.confirmed, e.offered} {
		for of, index := range known {
			if of.ShardID == shard {
				positions[of.ReplicaID] = max(positions[of.ReplicaID], index)
			}
		}
	}
	return positions
}

// restoring is positions for the followers that were sent a snapshot, until they have confirmed an entry at or after caughtUp.
func (e *echo) restoring(shard, caughtUp uint64) map[uint64]uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	positions := make(map[uint64]uint64)
	for of, snapshot := range e.offered {
		switch {
		case of.ShardID != shard:
		case e.confirmed[of] >= max(snapshot, caughtUp):
			delete(e.offered, of)
		default:
			positions[of.ReplicaID] = max(snapshot, e.confirmed[of])
		}
	}
	return positions
}

// expect begins to count for how long followers have not answered, and forget ends it.
func (e *echo) expect(followers []uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.answered == nil {
		e.answered = make(map[uint64]time.Time)
	}
	for _, id := range followers {
		if e.answered[id].IsZero() {
			e.answered[id] = time.Now()
		}
	}
}

func (e *echo) forget() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.answered = nil
}

// silent is for how long a follower has not answered. It may be heard all the same, and not hear this replica.
func (e *echo) silent(follower uint64) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if last := e.answered[follower]; !last.IsZero() {
		return time.Since(last)
	}
	return 0
}

// order puts those who have confirmed most of a group's log first.
func (e *echo) order(shard uint64, followers []uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	slices.SortStableFunc(followers, func(a, b uint64) int {
		return cmp.Compare(e.confirmed[raftio.GetNodeInfo(shard, b)], e.confirmed[raftio.GetNodeInfo(shard, a)])
	})
}

// Successors asks nobody. A leader has just heard of every follower that it can reach.
func (s *shard) Successors() []uint64 {
	r := s.r
	others := slices.DeleteFunc(ids(s.Members()), func(id uint64) bool {
		ago := r.peers.Heard(id)
		return id == r.id || ago < 0 || ago > r.try/2
	})
	r.carrier.echo.order(s.id, others)
	return others
}
