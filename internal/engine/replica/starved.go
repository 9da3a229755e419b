package replica

import (
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// This file has what the engine needs in a starved process. The argument is in docs/design/starvation.md.

// schedulingSlack is what a timeout needs in addition if what it bounds waits so many times for a processor.
func (r *Replica) schedulingSlack(waits int) time.Duration {
	if r.slackFunc == nil {
		return 0
	}
	return r.slackFunc(waits)
}

// proposalTarget returns to whom proposals go, or 0. That is the leader, but a starved replica knows it late. Its engine gives up a leader
// whose heartbeats wait to be read, and takes no proposals long after its heir has begun to lead.
func (s *shard) proposalTarget() uint64 {
	self := s.r.id
	leader, term := s.Leader()
	if leader != 0 && leader != self || s.r.schedulingSlack(1) == 0 {
		return leader
	}
	last := s.lastLeader.Load()
	switch target := s.transferTarget.Load(); {
	case last == nil:
	case last.replica == self && target != 0:
		return target
	case last.replica != self && last.term == term: // no other one is known to have been elected
		return last.replica
	}
	return leader
}

// observe sees what the engine is about to hear, and cancels the requests to take over that this replica declines.
func (r *Replica) observe(batch raftpb.MessageBatch) {
	r.repeater.record(batch)
	r.repeatTimeoutNow(batch)
}

// repeatTimeoutNow delivers a leader's request to take over again, as a network might. The engine ignores it while committed entries
// are to be applied, and under load the last commit arrives together with it. The leader takes no proposals until its request has
// timed out, so a moment later there are none.
func (r *Replica) repeatTimeoutNow(batch raftpb.MessageBatch) {
	for i := range batch.Requests {
		if batch.Requests[i].Type != raftpb.TimeoutNow {
			continue
		}
		if m := &batch.Requests[i]; !r.shard(m.ShardID).transfers.accept(m) {
			m.Type = raftpb.NoOP
			continue
		}
		m, envelope, receivedAt := batch.Requests[i], batch, time.Now()
		for _, after := range []time.Duration{r.electionTimeout / 200, r.electionTimeout / 40, r.electionTimeout / 8} {
			time.AfterFunc(after, func() { r.deliverTimeoutNow(envelope, m, receivedAt) })
		}
	}
}

// timeoutNowWindow is for how long after its arrival a request to take over may be delivered again.
func (r *Replica) timeoutNowWindow() time.Duration { return r.electionTimeout / 3 }

// deliverTimeoutNow delivers m in the envelope of batch, unless the transfer is over. A timer may be late, and a leader that has
// given the transfer up would be deposed by a replica that lacks its newest entries.
func (r *Replica) deliverTimeoutNow(batch raftpb.MessageBatch, m raftpb.Message, receivedAt time.Time) {
	if leader, term := r.shard(m.ShardID).Leader(); leader == m.From && term == m.Term && time.Since(receivedAt) < r.timeoutNowWindow() {
		batch.Requests = []raftpb.Message{m}
		r.deliver(batch)
	}
}
