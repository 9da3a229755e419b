package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A preVoteTieBreaker makes split votes rare. When the pre-vote requests of two replicas cross, both can win the
// pre-vote and campaign in the same term. The replica with the lower priority therefore delays the pre-vote grants that
// it receives, until the other candidate has had time to request votes. See docs/design/engine.md.
type preVoteTieBreaker struct {
	deliver func(raftpb.MessageBatch) // passes messages to dragonboat

	mu   sync.Mutex
	sent map[uint64]map[uint64]*preVote // the last request, by shard and voter
}

// A preVote is a pre-vote request that this replica sent.
type preVote struct {
	request     raftpb.Message
	sentAt      time.Time
	outrankedAt time.Time // when a request with a higher priority last arrived; zero if none has
}

// outranks reports whether pre-vote request a has priority over b. The candidate with the more up-to-date log wins,
// since the other can vote for it. With equal logs, the lower replica ID wins.
func outranks(a, b *raftpb.Message) bool {
	return a.Term == b.Term && cmp.Or(cmp.Compare(a.LogTerm, b.LogTerm), cmp.Compare(a.LogIndex, b.LogIndex), cmp.Compare(b.From, a.From)) > 0
}

// recordOutgoing records the pre-vote requests in an outgoing batch.
func (t *preVoteTieBreaker) recordOutgoing(batch raftpb.MessageBatch) {
	for i := range batch.Requests {
		if m := &batch.Requests[i]; m.Type == raftpb.RequestPreVote {
			t.record(m)
		}
	}
}

func (t *preVoteTieBreaker) record(request *raftpb.Message) {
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

// filterIncoming returns batch without the pre-vote grants that must be delayed, and schedules those for later
// delivery.
func (t *preVoteTieBreaker) filterIncoming(batch raftpb.MessageBatch) raftpb.MessageBatch {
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

// markOutranked marks this replica's requests that have a lower priority than another candidate's request.
func (t *preVoteTieBreaker) markOutranked(other raftpb.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, own := range t.sent[other.ShardID] {
		if outranks(&other, &own.request) {
			own.outrankedAt = time.Now()
		}
	}
}

// postpone reports whether a grant responds to an outranked request. If so, it delivers the grant later, as the only
// message of batch.
func (t *preVoteTieBreaker) postpone(batch raftpb.MessageBatch, grant raftpb.Message) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.sent[grant.ShardID][grant.From]
	if own == nil || own.outrankedAt.IsZero() {
		return false
	}
	// If the other candidate wins its pre-vote, it requests votes one round trip later. The extra quarter allows for
	// its disk sync.
	roundTrip := time.Since(own.sentAt)
	batch.Requests = []raftpb.Message{grant}
	time.AfterFunc(time.Until(own.outrankedAt.Add(roundTrip*5/4)), func() { t.deliver(batch) })
	return true
}
