package filter

import (
	"context"

	"github.com/lni/dragonboat/v4/raftpb"
)

// awaitDurable holds a batch until the log has the term and the committed entries of each Replicate message. It drops
// the batch if ctx ends first.
//
// Dragonboat sends these messages before it writes the log. An only voter has by then elected itself and committed the
// entries, so a non-voter would apply what a crash can still undo. A leader of several voters waits here only for the
// commit index of a membership change. A voter that learns of its removal stops, so a restart must not undo that removal.
func (c *Chain) awaitDurable(ctx context.Context) Func {
	return func(messages []raftpb.Message) []raftpb.Message {
		for i := range messages {
			if m := &messages[i]; m.Type == raftpb.Replicate && !c.cfg.AwaitSaved(ctx, m.ShardID, m.Commit, m.Term) {
				return nil
			}
		}
		return messages
	}
}

// dropEmptyRateLimit drops a follower's report of zero memory use, which the leader assumes anyway. A follower sends
// such a report twice per election timeout.
func dropEmptyRateLimit(m *raftpb.Message) bool { return m.Type != raftpb.RateLimit || m.Hint != 0 }

// lowerRejectHint makes a leader whose entries conflict with this replica's probe next at the commit index, where all
// logs agree. Dragonboat hints at the last index, so the leader would step back one entry per round trip, and send its
// whole tail each time. A hint never affects which entries the leader counts as replicated.
func (c *Chain) lowerRejectHint(m *raftpb.Message) bool {
	if m.Type == raftpb.ReplicateResp && m.Reject && m.Hint >= m.LogIndex { // a lower hint means a gap, not a conflict
		m.Hint = min(m.Hint, c.cfg.Committed(m.ShardID))
	}
	return true
}
