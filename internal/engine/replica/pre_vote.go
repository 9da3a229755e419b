package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A tieBreaker makes split votes rare. When the pre-vote requests of two replicas cross, both can win the pre-vote and campaign in
// the same term. So the one with the lower priority delays the grants that it receives, until the other has had time to ask for
// its vote. The argument is in docs/design/engine.md.
type tieBreaker struct {
	deliver func(raftpb.MessageBatch) // to the engine

	mu   sync.Mutex
	sent map[uint64]map[uint64]*preVote // the last request, by shard and voter
}

// A preVote is a pre-vote request of this replica.
type preVote struct {
	request     raftpb.Message
	sentAt      time.Time
	outrankedAt time.Time // when a request with a higher priority last arrived; zero if none has
}

// outranks prefers the more up-to-date log, since the other candidate can vote for it, and then the lower id.
func outranks(a, b *raftpb.Message) bool {
	return a.Term == b.Term && cmp.Or(cmp.Compare(a.LogTerm, b.LogTerm), cmp.Compare(a.LogIndex, b.LogIndex), cmp.Compare(b.From, a.From)) > 0
}

// recordOutgoing records the pre-vote requests in an outgoing batch.
func (t *tieBreaker) recordOutgoing(batch raftpb.MessageBatch) {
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
		t.sent = make(map[uint64]map[uint64]*preVote)
	}
	sent := t.sent[request.ShardID]
	if sent == nil {
		sent = make(map[uint64]*preVote)
		t.sent[request.ShardID] = sent
	}
	maps.DeleteFunc(sent, func(_ uint64, p *preVote) bool { return p.request.Term < request.Term }) // so removed voters do not pile up
	sent[request.To] = &preVote{request: *request, sentAt: time.Now()}
}

// filterIncoming returns an incoming batch without the grants that are delivered later.
func (t *tieBreaker) filterIncoming(batch raftpb.MessageBatch) raftpb.MessageBatch {
	batch.Requests = slices.DeleteFunc(batch.Requests, func(m raftpb.Message) bool {
		switch {
		case m.Type == raftpb.RequestPreVote:
			t.markOutranked(m)
		case m.Type == raftpb.RequestPreVoteResp && !m.Reject:
			return t.postpone(batch, m)
		}
		return false
	})
	return batch
}

// markOutranked marks the requests of this replica that a rival's request outranks.
func (t *tieBreaker) markOutranked(other raftpb.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, own := range t.sent[other.ShardID] {
		if outranks(&other, &own.request) {
			own.outrankedAt = time.Now()
		}
	}
}

// postpone delivers a grant later, in the envelope of batch, if its request was outranked. It reports whether it will.
func (t *tieBreaker) postpone(batch raftpb.MessageBatch, grant raftpb.Message) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.sent[grant.ShardID][grant.From]
	if own == nil || own.outrankedAt.IsZero() {
		return false
	}
	// A rival that wins asks for votes one round trip after it asked for pre-votes. The extra quarter allows for its sync.
	roundTrip := time.Since(own.sentAt)
	batch.Requests = []raftpb.Message{grant}
	time.AfterFunc(time.Until(own.outrankedAt.Add(roundTrip*5/4)), func() { t.deliver(batch) })
	return true
}
