package replica

import (
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// repeatWindow is how soon after an acknowledgement its repetition is taken for the answer to a commit notice.
const repeatWindow = 20 * time.Millisecond

// An ackFilter drops the answer to a commit notice, which repeats the acknowledgement of the entries: a quarter of a round's
// messages. To Raft that is a lost message. It drops only one repetition, so a leader that asks again gets its answer.
type ackFilter struct{ last map[uint64]sentAck } // by shard

type sentAck struct {
	term, index uint64
	at          time.Time // zero once a repetition was dropped
}

// filterOutgoing returns a batch without such answers.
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
