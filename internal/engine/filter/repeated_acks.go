package filter

import (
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
type ackFilter map[uint64]sentAck // the last one, by shard

type sentAck struct {
	term, index uint64
	at          time.Time // when it was sent; zero once a duplicate has been dropped
}

func (f ackFilter) outgoing(m *raftpb.Message) bool {
	if m.Type != raftpb.ReplicateResp || m.Reject {
		return true
	}
	last, now := f[m.ShardID], time.Now()
	switch {
	case last.term != m.Term || last.index != m.LogIndex:
		f[m.ShardID] = sentAck{m.Term, m.LogIndex, now}
	case now.Sub(last.at) < repeatWindow:
		f[m.ShardID] = sentAck{term: m.Term, index: m.LogIndex}
		return false
	}
	return true
}
