package replica

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

// This file handles the restart of a group's only voter. See "The only voter" in docs/design/engine.md.

// campaignIfSoleVoter saves a restarted replica the election timeout in each group that has no other voter. It repeats
// TimeoutNow, which dragonboat ignores until it has replayed the log.
func (r *Replica) campaignIfSoleVoter() {
	lastChanges := make(map[uint64]uint64) // by shard
	for start := time.Now(); time.Since(start) < r.electionTimeout && r.sleepPollInterval(context.Background()); {
		leaderless := slices.DeleteFunc(r.shardInfos(), func(info dragonboat.ShardInfo) bool { return r.shard(info.ShardID).lastLeader.Load() != nil })
		if len(leaderless) == 0 {
			return
		}
		for _, info := range leaderless {
			if _, votes := info.Replicas[r.id]; !votes || len(info.Replicas) > 1 {
				continue
			}
			if lastChanges[info.ShardID] == 0 {
				lastChanges[info.ShardID] = r.shard(info.ShardID).lastConfigChange(info.ConfigChangeIndex)
			}
			// The rest of the log may add voters, and a campaign without a pre-vote would depose their leader.
			if lastChanges[info.ShardID] == info.ConfigChangeIndex {
				r.deliver(raftpb.Message{Type: raftpb.TimeoutNow, ShardID: info.ShardID, From: r.id, To: r.id})
			}
		}
	}
}

// lastConfigChange returns the index of the log's last membership change, given that of an applied one. It returns 0 if
// the log cannot be read.
func (s *shard) lastConfigChange(applied uint64) uint64 {
	store, index := s.r.transport.logStore, applied
	last, _ := store.Last(s.id, s.r.id)
	for next := max(applied, s.SnapshotIndex()) + 1; next <= last; {
		entries, _, err := store.IterateEntries(nil, 0, s.id, s.r.id, next, last+1, raftlog.MaxReadBytes)
		if err != nil || len(entries) == 0 {
			return 0
		}
		for i := range entries {
			if entries[i].IsConfigChange() {
				index = entries[i].Index
			}
		}
		next += uint64(len(entries))
	}
	return index
}
