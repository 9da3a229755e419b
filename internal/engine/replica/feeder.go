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

// catchUpInterval is how long a leader does other things between two portions of its log that
// it reads for followers that are behind, whichever and in whichever groups.
const catchUpInterval = 5 * time.Millisecond

// A flowControl paces what a leader sends to followers that are far behind. The engine has no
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
type flowControl struct {
	electionTimeout time.Duration
	passes          raftlog.Passes
	deliver         func(raftpb.MessageBatch) // to the engine; must not be called with mu held

	active       atomic.Bool // spares all other messages the lock
	mu           sync.Mutex
	inflight     map[raftio.NodeInfo]*catchUpBatch // by follower and group
	timeouts     map[uint64]*raft.Timeout          // by follower: copies of a portion would only slow a slow path further
	nextDelivery time.Time                         // when the next answer may be delivered
}

// A catchUpBatch is one that was sent and not confirmed.
type catchUpBatch struct {
	term, prevIndex, lastIndex uint64 // the entry before it, and its last one
	sentAt                     time.Time
	attempt                    raft.Attempt // after whose limit it is sent again
	acked                      bool         // it is confirmed; the engine will hear of it
}

func (p *catchUpBatch) inFlight() bool { return p.acked || time.Since(p.sentAt) < p.attempt.Limit }

// isCatchUpBatch tells whether m carries a portion.
func isCatchUpBatch(m raftpb.Message) bool {
	n := len(m.Entries)
	return m.Type == raftpb.Replicate && n > 0 && m.Entries[n-1].Index < m.Commit
}

// filterOutgoing takes note of the portions in a batch, and returns the batch without those that are
// under way already: before a follower that is slow they would pile up.
func (f *flowControl) filterOutgoing(batch raftpb.MessageBatch) raftpb.MessageBatch {
	if slices.ContainsFunc(batch.Requests, isCatchUpBatch) {
		batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), f.trackOrDrop)
	}
	return batch
}

func (f *flowControl) trackOrDrop(m raftpb.Message) bool {
	if !isCatchUpBatch(m) {
		return false
	}
	last := m.Entries[len(m.Entries)-1].Index
	f.mu.Lock()
	defer f.mu.Unlock()
	key := raftio.GetNodeInfo(m.ShardID, m.To)
	if f.inflight == nil {
		f.inflight, f.timeouts = make(map[raftio.NodeInfo]*catchUpBatch), make(map[uint64]*raft.Timeout)
	}
	if f.timeouts[m.To] == nil {
		f.timeouts[m.To] = new(raft.Timeout)
	}
	if p := f.inflight[key]; p != nil && p.term == m.Term && p.prevIndex == m.LogIndex && p.lastIndex == last {
		if p.inFlight() {
			return true
		}
		p.attempt.Expire()
	}
	attempt := f.timeouts[m.To].Begin(peer.BaseTimeout(f.electionTimeout))
	f.inflight[key] = &catchUpBatch{term: m.Term, prevIndex: m.LogIndex, lastIndex: last, sentAt: time.Now(), attempt: attempt}
	f.active.Store(true)
	return false
}

// filterIncoming returns what of a batch the engine is to hear now.
func (f *flowControl) filterIncoming(batch raftpb.MessageBatch) raftpb.MessageBatch {
	if !f.active.Load() {
		return batch
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	kept := batch.Requests[:0]
	for _, m := range batch.Requests {
		p, rejected := f.inflight[raftio.GetNodeInfo(m.ShardID, m.From)], m.Type == raftpb.ReplicateResp && m.Reject
		switch {
		case p == nil || m.Term < p.term:
		case m.Term > p.term, rejected && m.LogIndex == p.prevIndex:
			f.forgetLocked(m)
		case rejected: // what was sent before the portion, when the engine took the follower for up to date
		case m.Type == raftpb.ReplicateResp && m.LogIndex >= p.lastIndex && !p.acked:
			p.acked = true
			p.attempt.End(time.Since(p.sentAt), true)
			batch := batch
			batch.Requests = []raftpb.Message{m}
			f.scheduleAckLocked(p, batch)
			continue
		case m.Type == raftpb.ReplicateResp && m.LogIndex > p.prevIndex && !p.acked:
			// It has more than the engine knew, since its last answer was lost, and took nothing of the
			// portion. The engine must hear that, or it would send the same again without end.
			f.forgetLocked(m)
		case p.inFlight() && (m.Type == raftpb.ReplicateResp || m.Type == raftpb.HeartbeatResp && m.Hint == 0):
			// It lives, and that is all: else the engine would send the portion once more.
			m.Type, m.LogIndex = raftpb.ReplicateResp, 0
		}
		kept = append(kept, m)
	}
	batch.Requests = kept
	return batch
}

// forgetLocked wants f.mu held.
func (f *flowControl) forgetLocked(m raftpb.Message) {
	delete(f.inflight, raftio.GetNodeInfo(m.ShardID, m.From))
	f.active.Store(len(f.inflight) > 0)
}

// removeReplica forgets the portions of a replica with which all talk has ended: an answer of it that
// waits for its turn comes no more, as the next one under that id may be another storage's.
func (f *flowControl) removeReplica(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.timeouts, replica)
	for key := range f.inflight {
		if key.ReplicaID == replica {
			delete(f.inflight, key)
		}
	}
	f.active.Store(len(f.inflight) > 0)
}

// scheduleAckLocked has the engine hear an answer to a portion when it is its turn. It wants f.mu held.
func (f *flowControl) scheduleAckLocked(p *catchUpBatch, ack raftpb.MessageBatch) {
	at := time.Now()
	if at.Before(f.nextDelivery) {
		at = f.nextDelivery
	}
	f.nextDelivery = at.Add(catchUpInterval)
	time.AfterFunc(time.Until(at), func() { f.deliverAck(p, ack) })
}

// deliverAck tells the engine that a follower has a portion. To that the engine says what comes next,
// and goes on to do so at any occasion; so it is told at once that it cannot be sure of the
// follower, and, by a heartbeat's answer, that the follower can take one more portion.
func (f *flowControl) deliverAck(p *catchUpBatch, batch raftpb.MessageBatch) {
	m := batch.Requests[0]
	f.mu.Lock()
	if f.inflight[raftio.GetNodeInfo(m.ShardID, m.From)] != p {
		f.mu.Unlock()
		return // dropped, or of a former term
	}
	f.forgetLocked(m)
	f.mu.Unlock()
	f.passes.Set(m.ShardID, m.From, m.LogIndex+1)
	unreachable := raftpb.Message{Type: raftpb.Unreachable, ShardID: m.ShardID, From: m.From, To: m.To}
	heartbeatResp := raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term}
	batch.Requests = append(batch.Requests, unreachable, heartbeatResp)
	f.deliver(batch)
}

// deliver hands to the engine what came from others earlier.
func (r *Replica) deliver(batch raftpb.MessageBatch) {
	if r.transport.isolated.Load() || !r.beginCall() {
		return
	}
	defer r.endCall()
	r.transport.handleBatch(batch)
}
