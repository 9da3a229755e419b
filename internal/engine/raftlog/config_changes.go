package raftlog

import (
	"context"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// This file tracks which commit indexes must be written. See "The commit index" in docs/design/storage.md.

// noteConfigChanges looks for membership changes in updates that were just saved. The caller must hold s.writeMu.
func (s *Store) noteConfigChanges(updates []raftpb.Update) {
	for i := range updates {
		u := &updates[i]
		for j := range u.EntriesToSave {
			if e := &u.EntriesToSave[j]; e.IsConfigChange() {
				s.mu.Lock()
				n := s.node(raftio.NodeInfo{ShardID: u.ShardID, ReplicaID: u.ReplicaID})
				n.configChangesEnd = e.Index
				n.isKnownToStay = !isRemovalOf(u.ReplicaID, e)
				s.mu.Unlock()
			}
		}
	}
}

func isRemovalOf(replica uint64, e *raftpb.Entry) bool {
	var change raftpb.ConfigChange
	return change.Unmarshal(e.Cmd) == nil && change.Type == raftpb.RemoveNode && change.ReplicaID == replica
}

// hasSavedConfigCommits reports whether the written commit index covers every membership change up to index.
func (n *node) hasSavedConfigCommits(index uint64) bool {
	return n.savedState.Commit >= min(index, n.configChangesEnd)
}

func (s *Store) hasSavedConfigCommits(shard, replica, index uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica}).hasSavedConfigCommits(index)
}

// maySendCommit reports whether a leader may send a commit index. A leader that may be removing itself must not wait for
// the write. It sends nothing once it has applied that removal, so the other voters would never learn of the commit.
func (s *Store) maySendCommit(shard, replica, index uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	return !n.isKnownToStay || n.hasSavedConfigCommits(index)
}

// AwaitConfigCommits waits until a replica would restart with every membership change up to index, which must be
// committed. It reports false if ctx ends first.
func (s *Store) AwaitConfigCommits(ctx context.Context, shard, replica, index uint64) bool {
	return s.await(ctx, func() bool { return s.hasSavedConfigCommits(shard, replica, index) })
}
