package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A tieBreaker prevents split votes. When the pre-vote requests of two replicas cross, both would win the pre-vote and campaign in
// the same term. So the one with the lower priority drops the grants of that round. The argument is in docs/design/engine.md.
type tieBreaker struct {
	mu   sync.Mutex
	sent map[uint64]map[uint64]preVote // the last request, by shard and voter
}

// A preVote is a pre-vote request.
type preVote struct {
	candidate, term   uint64
	logTerm, logIndex uint64
	yielded           bool // a request with a higher priority has arrived since it was sent
}

func preVoteOf(m *raftpb.Message) preVote {
	return preVote{candidate: m.From, term: m.Term, logTerm: m.LogTerm, logIndex: m.LogIndex}
}

// outranks prefers the more up-to-date log, since the other candidate can vote for it, and then the lower id.
func (p preVote) outranks(q preVote) bool {
	return p.term == q.term &&
		cmp.Or(cmp.Compare(p.logTerm, q.logTerm), cmp.Compare(p.logIndex, q.logIndex), cmp.Compare(q.candidate, p.candidate)) > 0
}

// sending records the pre-vote requests in an outgoing batch.
func (t *tieBreaker) sending(batch raftpb.MessageBatch) {
	for i := range batch.Requests {
		if m := &batch.Requests[i]; m.Type == raftpb.RequestPreVote {
			t.record(m)
		}
	}
}

func (t *tieBreaker) record(request *raftpb.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sent == nil {
		t.sent = make(map[uint64]map[uint64]preVote)
	}
	sent := t.sent[request.ShardID]
	if sent == nil {
		sent = make(map[uint64]preVote)
		t.sent[request.ShardID] = sent
	}
	maps.DeleteFunc(sent, func(_ uint64, p preVote) bool { return p.term < request.Term }) // so removed voters do not pile up
	sent[request.To] = preVoteOf(request)
}

// received returns an incoming batch without the grants of a round that this replica has yielded.
func (t *tieBreaker) received(batch raftpb.MessageBatch) raftpb.MessageBatch {
	batch.Requests = slices.DeleteFunc(batch.Requests, func(m raftpb.Message) bool {
		if m.Type == raftpb.RequestPreVote {
			t.yieldTo(m.ShardID, preVoteOf(&m))
		}
		return m.Type == raftpb.RequestPreVoteResp && !m.Reject && t.yielded(m.ShardID, m.From)
	})
	return batch
}

func (t *tieBreaker) yieldTo(shard uint64, rival preVote) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for voter, own := range t.sent[shard] {
		if rival.outranks(own) {
			own.yielded = true
			t.sent[shard][voter] = own
		}
	}
}

func (t *tieBreaker) yielded(shard, voter uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sent[shard][voter].yielded
}
