package replica

import (
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"
)

// isConflict reports whether m rejects entries because the follower's preceding entry has a different term. Dragonboat
// sets the hint to the follower's last index.
func isConflict(m raftpb.Message) bool {
	return m.Type == raftpb.ReplicateResp && m.Reject && m.Hint >= m.LogIndex
}

// lowerRejectHints rewrites outgoing conflict rejections so that the leader probes next at this replica's commit index,
// where all logs agree. Otherwise the leader would step back one entry per round trip, and send its whole tail each
// time. A hint never affects which entries the leader counts as replicated.
func (t *raftTransport) lowerRejectHints(batch raftpb.MessageBatch) raftpb.MessageBatch {
	if !slices.ContainsFunc(batch.Requests, isConflict) {
		return batch
	}
	batch.Requests = slices.Clone(batch.Requests)
	for i, m := range batch.Requests {
		if isConflict(m) {
			batch.Requests[i].Hint = min(m.Hint, t.logStore.Committed(m.ShardID, t.self))
		}
	}
	return batch
}
