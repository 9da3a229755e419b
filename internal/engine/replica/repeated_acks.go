package replica

import (
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// repeatWindow is the time after an acknowledgment within which an identical one is assumed to respond to a commit
// notice (see ackFilter).
const repeatWindow = 20 * time.Millisecond

// An ackFilter saves a quarter of the messages of a replication round. After entries commit, the leader sends an empty
// Replicate message with the new commit index (a commit notice), and the follower responds by repeating its last
// acknowledgment. The filter drops that duplicate on the follower, which Raft treats as message loss. It drops only one
// duplicate, so a leader that retries gets a response. In the benchmark, 64 callers make about a tenth more pairs.
type ackFilter struct{ last map[uint64]sentAck } // by shard (Raft group)

type sentAck struct {
	term, index uint64
	at          time.Time // when it was sent; zero once a duplicate has been dropped
}

// filterOutgoing returns batch without the duplicate acknowledgments.
func (f *ackFilter) filterOutgoing(batch raftpb.MessageBatch) raftpb.MessageBatch {
	if slices.ContainsFunc(batch.Requests, isAck) {
		batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), f.isDuplicate)
	}
	return batch
}

func isAck(m raftpb.Message) bool { return m.Type == raftpb.ReplicateResp && !m.Reject }

func (f *ackFilter) isDuplicate(m raftpb.Message) bool {
	if !isAck(m) {
		return false
	}
	if f.last == nil {
		f.last = make(map[uint64]sentAck)
	}
	last, now := f.last[m.ShardID], time.Now()
	switch {
	case last.term != m.Term || last.index != m.LogIndex:
		f.last[m.ShardID] = sentAck{m.Term, m.LogIndex, now}
	case now.Sub(last.at) < repeatWindow:
		f.last[m.ShardID] = sentAck{term: m.Term, index: m.LogIndex}
		return true
	}
	return false
}
