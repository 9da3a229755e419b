package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

// portionPause is how long a leader does other things between two portions of its log that
// it reads for followers that are behind, whichever and in whichever groups.
const portionPause = 5 * time.Millisecond

// A feeder paces what a leader sends to followers that are far behind. The engine has no
// flow control: once a follower has answered, the leader reads and sends it the next portion of
// its log at each entry, commit and heartbeat, in the loop in which all else waits. So
// the feeder has the engine take such a follower for one of which it knows too little: then
// the engine sends it one portion and waits for the answer. It does so by messages that a
// network could have brought just as well, late answers and a link that failed, and
// makes up none that a replica has not earned: so it decides when something is sent, and never
// what is true.
//
// A portion is a message whose last entry is older than the commit index that comes with it.
// An answer to one confirms what is committed already, so that nobody waits for it.
type feeder struct {
	election time.Duration
	passes   raftlog.Passes
	deliver  func(raftpb.MessageBatch) // to the engine; must not be called with mu held

	any      atomic.Bool // spares all other messages the lock
	mu       sync.Mutex
	portions map[raftio.NodeInfo]*portion // by follower and group
	timeouts map[uint64]*raft.Timeout     // by follower: copies of a portion would only slow a slow path further
	next     time.Time                    // when the next answer may be delivered
}

// A portion is one that was sent and not confirmed.
type portion struct {
	term, before, last uint64 // the entry before it, and its last one
	sent               time.Time
	attempt            raft.Attempt // after whose limit it is sent again
	heard              bool         // it is confirmed; the engine will hear of it
}

func (p *portion) underWay() bool { return p.heard || time.Since(p.sent) < p.attempt.Limit }

// isPortion tells whether m carries a portion.
func isPortion(m raftpb.Message) bool {
	n := len(m.Entries)
	return m.Type == raftpb.Replicate && n > 0 && m.Entries[n-1].Index < m.Commit
}

// sending takes note of the portions in a batch, and returns the batch without those that are
// under way already: before a follower that is slow they would pile up.
func (f *feeder) sending(batch raftpb.MessageBatch) raftpb.MessageBatch {
	if slices.ContainsFunc(batch.Requests, isPortion) {
		batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), f.repeated)
	}
	return batch
}

func (f *feeder) repeated(m raftpb.Message) bool {
	if !isPortion(m) {
		return false
	}
	last := m.Entries[len(m.Entries)-1].Index
	f.mu.Lock()
	defer f.mu.Unlock()
	key := raftio.GetNodeInfo(m.ShardID, m.To)
	if f.portions == nil {
		f.portions, f.timeouts = make(map[raftio.NodeInfo]*portion), make(map[uint64]*raft.Timeout)
	}
	if f.timeouts[m.To] == nil {
		f.timeouts[m.To] = new(raft.Timeout)
	}
	if p := f.portions[key]; p != nil && p.term == m.Term && p.before == m.LogIndex && p.last == last {
		if p.underWay() {
			return true
		}
		p.attempt.Expire()
	}
	attempt := f.timeouts[m.To].Begin(peer.BaseTimeout(f.election))
	f.portions[key] = &portion{term: m.Term, before: m.LogIndex, last: last, sent: time.Now(), attempt: attempt}
	f.any.Store(true)
	return false
}

// received returns what of a batch the engine is to hear now.
func (f *feeder) received(batch raftpb.MessageBatch) raftpb.MessageBatch {
	if !f.any.Load() {
		return batch
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	kept := batch.Requests[:0]
	for _, m := range batch.Requests {
		p, refuses := f.portions[raftio.GetNodeInfo(m.ShardID, m.From)], m.Type == raftpb.ReplicateResp && m.Reject
		switch {
		case p == nil || m.Term < p.term:
		case m.Term > p.term, refuses && m.LogIndex == p.before:
			f.forgetLocked(m)
		case refuses: // what was sent before the portion, when the engine took the follower for up to date
		case m.Type == raftpb.ReplicateResp && m.LogIndex >= p.last && !p.heard:
			p.heard = true
			p.attempt.End(time.Since(p.sent), true)
			batch := batch
			batch.Requests = []raftpb.Message{m}
			f.laterLocked(p, batch)
			continue
		case m.Type == raftpb.ReplicateResp && m.LogIndex > p.before && !p.heard:
			// It has more than the engine knew, since its last answer was lost, and took nothing of the
			// portion. The engine must hear that, or it would send the same again without end.
			f.forgetLocked(m)
		case p.underWay() && (m.Type == raftpb.ReplicateResp || m.Type == raftpb.HeartbeatResp && m.Hint == 0):
			// It lives, and that is all: else the engine would send the portion once more.
			m.Type, m.LogIndex = raftpb.ReplicateResp, 0
		}
		kept = append(kept, m)
	}
	batch.Requests = kept
	return batch
}

// forgetLocked wants f.mu held.
func (f *feeder) forgetLocked(m raftpb.Message) {
	delete(f.portions, raftio.GetNodeInfo(m.ShardID, m.From))
	f.any.Store(len(f.portions) > 0)
}

// drop forgets the portions of a replica with which all talk has ended: an answer of it that
// waits for its turn comes no more, as the next one under that id may be another storage's.
func (f *feeder) drop(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.timeouts, replica)
	for key := range f.portions {
		if key.ReplicaID == replica {
			delete(f.portions, key)
		}
	}
	f.any.Store(len(f.portions) > 0)
}

// laterLocked has the engine hear an answer to a portion when it is its turn. It wants f.mu held.
func (f *feeder) laterLocked(p *portion, answer raftpb.MessageBatch) {
	at := time.Now()
	if at.Before(f.next) {
		at = f.next
	}
	f.next = at.Add(portionPause)
	time.AfterFunc(time.Until(at), func() { f.answer(p, answer) })
}

// answer tells the engine that a follower has a portion. To that the engine says what comes next,
// and goes on to do so at any occasion; so it is told at once that it cannot be sure of the
// follower, and, by a heartbeat's answer, that the follower can take one more portion.
func (f *feeder) answer(p *portion, batch raftpb.MessageBatch) {
	m := batch.Requests[0]
	f.mu.Lock()
	if f.portions[raftio.GetNodeInfo(m.ShardID, m.From)] != p {
		f.mu.Unlock()
		return // dropped, or of a former term
	}
	f.forgetLocked(m)
	f.mu.Unlock()
	f.passes.Set(m.ShardID, m.From, m.LogIndex+1)
	doubt := raftpb.Message{Type: raftpb.Unreachable, ShardID: m.ShardID, From: m.From, To: m.To}
	ready := raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term}
	batch.Requests = append(batch.Requests, doubt, ready)
	f.deliver(batch)
}

// deliver hands to the engine what came from others earlier.
func (r *Replica) deliver(batch raftpb.MessageBatch) {
	if r.carrier.isolated.Load() || !r.enter() {
		return
	}
	defer r.leave()
	r.carrier.message(batch)
}
