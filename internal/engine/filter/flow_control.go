package filter

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// catchUpInterval is the minimum time between two catch-up batches that a leader reads from its log, across all
// followers and groups.
const catchUpInterval = 5 * time.Millisecond

// flowControl paces the entries that a leader sends to followers that are far behind.
//
// Dragonboat has no flow control. Once a follower has responded, the leader reads and sends the next part of its log at
// every proposal, commit and heartbeat, which blocks its single event loop. flowControl therefore keeps such a follower
// in dragonboat's probing state, where the leader sends one batch and waits for the response. It does so only with
// events that the network could also have caused: delayed responses and a failed connection. It never acknowledges
// anything that the follower has not, so it affects timing but not safety.
//
// A catch-up batch is a Replicate message whose last entry is below the commit index that it carries. Its
// acknowledgment covers only committed entries, so delaying it blocks no proposal.
type flowControl struct {
	cfg *Config

	active       atomic.Bool // tracked is not empty; while false, incoming messages need not lock mu
	mu           sync.Mutex
	tracked      map[raftio.NodeInfo]*catchUpBatch // by follower and group
	timeouts     map[uint64]*raft.Timeout          // by follower; resending too early would congest a slow network
	nextDelivery time.Time                         // earliest time to deliver the next acknowledgment
}

// A catchUpBatch is a batch that was sent and whose acknowledgment has not yet been delivered to dragonboat.
type catchUpBatch struct {
	term, prevIndex, lastIndex uint64 // the leader's term; the index before the first entry; the last index
	sentAt                     time.Time
	attempt                    raft.Attempt // from the follower's adaptive timeout; its TimeLimit is the wait before a resend
	acked                      bool         // the acknowledgment has arrived and is scheduled for delivery
}

// blocksResend reports whether the batch must not be sent again: its acknowledgment is about to be delivered, or may
// still arrive.
func (p *catchUpBatch) blocksResend() bool {
	return p.acked || time.Since(p.sentAt) < p.attempt.TimeLimit
}

// outgoing records a catch-up batch, or drops it if it is already in flight. The duplicates would pile up in front of a
// slow follower.
func (f *flowControl) outgoing(m *raftpb.Message) bool {
	if m.Type != raftpb.Replicate || len(m.Entries) == 0 || m.Entries[len(m.Entries)-1].Index >= m.Commit {
		return true
	}
	last := m.Entries[len(m.Entries)-1].Index
	f.mu.Lock()
	defer f.mu.Unlock()
	key := raftio.GetNodeInfo(m.ShardID, m.To)
	if f.timeouts[m.To] == nil {
		f.timeouts[m.To] = new(raft.Timeout)
	}
	if p := f.tracked[key]; p != nil && p.term == m.Term && p.prevIndex == m.LogIndex && p.lastIndex == last {
		if p.blocksResend() {
			return false
		}
		p.attempt.RecordTimeout()
	}
	attempt := f.timeouts[m.To].Begin(f.cfg.ResendTimeout)
	f.tracked[key] = &catchUpBatch{term: m.Term, prevIndex: m.LogIndex, lastIndex: last, sentAt: time.Now(), attempt: attempt}
	f.active.Store(true)
	return true
}

// incoming holds back the acknowledgments of catch-up batches.
func (f *flowControl) incoming(messages []raftpb.Message) []raftpb.Message {
	if !f.active.Load() {
		return messages
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return keep(messages, func(m *raftpb.Message) bool {
		p, rejected := f.tracked[raftio.GetNodeInfo(m.ShardID, m.From)], m.Type == raftpb.ReplicateResp && m.Reject
		switch {
		case p == nil || m.Term < p.term:
		case m.Term > p.term, rejected && m.LogIndex == p.prevIndex:
			f.forgetLocked(m)
		case rejected: // passes unchanged: the follower rejected an older message, sent while it seemed up to date
		case m.Type == raftpb.ReplicateResp && m.LogIndex >= p.lastIndex && !p.acked:
			p.acked = true
			p.attempt.End(time.Since(p.sentAt), true /* succeeded */)
			f.scheduleAckLocked(p, *m)
			return false
		case m.Type == raftpb.ReplicateResp && m.LogIndex > p.prevIndex && !p.acked:
			// The follower's last response was lost, so it has more entries than dragonboat knew of and appended none
			// of the batch. Dragonboat must see this response, or it would resend the same batch forever.
			f.forgetLocked(m)
		case p.blocksResend() && (m.Type == raftpb.ReplicateResp || m.Type == raftpb.HeartbeatResp && m.Hint == 0):
			// Report only that the follower is alive. Otherwise dragonboat would resend the batch. A heartbeat response
			// with a Hint confirms a ReadIndex request, and must pass unchanged.
			m.Type, m.LogIndex = raftpb.ReplicateResp, 0
		}
		return true
	})
}

// forgetLocked stops tracking the batch that m responds to. The caller must hold f.mu.
func (f *flowControl) forgetLocked(m *raftpb.Message) {
	delete(f.tracked, raftio.GetNodeInfo(m.ShardID, m.From))
	f.active.Store(len(f.tracked) > 0)
}

// Disconnected forgets the catch-up batches of a replica. This cancels its scheduled acknowledgments,
// because the next process with that replica ID may have a different data directory.
func (c *Chain) Disconnected(replica uint64) {
	f := &c.flow
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.timeouts, replica)
	maps.DeleteFunc(f.tracked, func(key raftio.NodeInfo, _ *catchUpBatch) bool { return key.ReplicaID == replica })
	f.active.Store(len(f.tracked) > 0)
}

// scheduleAckLocked schedules the delivery of an acknowledgment, at least catchUpInterval after the previous one. The
// caller must hold f.mu.
func (f *flowControl) scheduleAckLocked(p *catchUpBatch, ack raftpb.Message) {
	at := time.Now()
	if at.Before(f.nextDelivery) {
		at = f.nextDelivery
	}
	f.nextDelivery = at.Add(catchUpInterval)
	time.AfterFunc(time.Until(at), func() { f.deliverAck(p, ack) })
}

// deliverAck passes the acknowledgment of a catch-up batch to dragonboat, which would then resume streaming entries. To
// prevent that, it appends an Unreachable message, which returns the follower to the probing state, and a heartbeat
// response, which permits one more batch. The acknowledgment itself makes dragonboat read and send the next entries
// before it sees the Unreachable message, so deliverAck also makes that one log read return nothing.
func (f *flowControl) deliverAck(p *catchUpBatch, m raftpb.Message) {
	f.mu.Lock()
	if f.tracked[raftio.GetNodeInfo(m.ShardID, m.From)] != p {
		f.mu.Unlock()
		return // canceled, or from an earlier term
	}
	f.forgetLocked(&m)
	f.mu.Unlock()
	f.cfg.SkipNextRead(m.ShardID, m.From, m.LogIndex+1)
	unreachable := raftpb.Message{Type: raftpb.Unreachable, ShardID: m.ShardID, From: m.From, To: m.To}
	heartbeatResp := raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term}
	f.cfg.Deliver(m, unreachable, heartbeatResp)
}
