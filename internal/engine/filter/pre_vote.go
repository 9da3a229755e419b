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

	mu     sync.Mutex
	sent   map[uint64]map[uint64]*preVote // the last request, by shard and voter
	rivals map[uint64]rivalRequest        // the best recent request of another replica, by shard
}

// A rivalRequest is a pre-vote request that this replica received.
type rivalRequest struct {
	request   raftpb.Message
	arrivedAt time.Time
}

// minHeadStart is the least time that an outranked replica leaves to its rival. On a short path, the rival's disk sync takes
// longer than a round trip.
func (t *preVoteTieBreaker) minHeadStart() time.Duration { return t.cfg.ElectionTimeout / 50 }

// recentRivalLocked returns the request that may have crossed one that is sent now.
func (t *preVoteTieBreaker) recentRivalLocked(shard uint64) (rival rivalRequest, isRecent bool) {
	rival = t.rivals[shard]
	return rival, time.Since(rival.arrivedAt) < t.minHeadStart()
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
	own := &preVote{request: *request, sentAt: time.Now()}
	// If two replicas tick together, the rival's request may arrive while this one is still in the send queue.
	if rival, isRecent := t.recentRivalLocked(request.ShardID); isRecent && outranks(&rival.request, request) {
		own.outrankedAt = rival.arrivedAt
	}
	sent[request.To] = own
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
	if best, isRecent := t.recentRivalLocked(other.ShardID); !isRecent || !outranks(&best.request, other) {
		t.rivals[other.ShardID] = rivalRequest{*other, time.Now()}
	}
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
	time.AfterFunc(time.Until(own.outrankedAt.Add(max(roundTrip*5/4, t.minHeadStart()))), func() { t.cfg.Deliver(grant) })
	return true
}
