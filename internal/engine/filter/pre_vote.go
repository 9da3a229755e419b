package filter

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A preVoteTieBreaker makes split votes rare. When the pre-vote requests of two replicas cross, both can win the
// pre-vote and campaign in the same term. The replica with the lower priority therefore delays the pre-vote grants that
// it receives, until the other candidate has had time to request votes. See docs/design/engine.md.
type preVoteTieBreaker struct {
	cfg *Config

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

// outgoing records a pre-vote request.
func (t *preVoteTieBreaker) outgoing(request *raftpb.Message) bool {
	if request.Type != raftpb.RequestPreVote {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	sent := t.sent[request.ShardID]
	if sent == nil {
		sent = make(map[uint64]*preVote)
		t.sent[request.ShardID] = sent
	}
	maps.DeleteFunc(sent, func(_ uint64, p *preVote) bool { return p.request.Term < request.Term }) // so removed voters do not pile up
	sent[request.To] = &preVote{request: *request, sentAt: time.Now()}
	return true
}

func (t *preVoteTieBreaker) incoming(m *raftpb.Message) bool {
	switch {
	case m.Type == raftpb.RequestPreVote:
		t.markOutranked(m)
	case m.Type == raftpb.RequestPreVoteResp && !m.Reject:
		return !t.postpone(*m)
	}
	return true
}

// markOutranked marks this replica's requests that have a lower priority than another candidate's request.
func (t *preVoteTieBreaker) markOutranked(other *raftpb.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, own := range t.sent[other.ShardID] {
		if outranks(other, &own.request) {
			own.outrankedAt = time.Now()
		}
	}
}

// postpone reports whether a grant responds to an outranked request. If so, it delivers the grant later.
func (t *preVoteTieBreaker) postpone(grant raftpb.Message) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.sent[grant.ShardID][grant.From]
	if own == nil || own.outrankedAt.IsZero() {
		return false
	}
	// If the other candidate wins its pre-vote, it requests votes one round trip later. The extra quarter allows for
	// its disk sync.
	roundTrip := time.Since(own.sentAt)
	time.AfterFunc(time.Until(own.outrankedAt.Add(roundTrip*5/4)), func() { t.cfg.Deliver(grant) })
	return true
}
