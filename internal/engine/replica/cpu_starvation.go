package replica

import (
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// This file keeps proposals and leadership transfers working in a CPU-starved process, where goroutines wait long to be
// scheduled. See docs/design/starvation.md.

// schedulingSlack returns the time to add to the timeout of an operation with the given number of goroutine wakeups,
// each of which may wait for a CPU. It is 0 unless the process is starved.
func (r *Replica) schedulingSlack(wakeups int) time.Duration {
	if r.slackFunc == nil {
		return 0
	}
	return r.slackFunc(wakeups)
}

// presumedLeader returns the replica to send proposals to, or 0. Normally that is the leader, but a starved replica's
// view lags. Dragonboat forgets a leader whose heartbeats are waiting to be read, and a former leader keeps dropping
// proposals long after its transfer target has taken over.
func (s *shard) presumedLeader() uint64 {
	self := s.r.id
	leader, term := s.Leader()
	// Trust dragonboat if it knows another leader, or if there is no slack, which means that the process is not
	// starved.
	if leader != 0 && leader != self || s.r.schedulingSlack(1 /* wakeup */) == 0 {
		return leader
	}
	last := s.lastLeader.Load()
	switch target := s.transferTarget.Load(); {
	case last == nil:
	case last.replica == self && target != 0:
		return target
	case last.replica != self && last.term == term: // no newer term is known
		return last.replica
	}
	return leader
}

// interceptIncoming runs before dragonboat receives batch. It remembers the heartbeats, which are redelivered locally
// while starvation delays the next ones, so that no election timeout expires. It also schedules redeliveries of
// TimeoutNow messages, and may rewrite them in place.
func (r *Replica) interceptIncoming(batch raftpb.MessageBatch) {
	r.transport.heartbeatRepeater.record(batch)
	r.repeatTimeoutNow(batch)
}

// repeatTimeoutNow schedules redeliveries of each TimeoutNow in batch, as if the network had duplicated it. If this
// replica declines leadership, it turns the message into a no-op instead. Dragonboat ignores TimeoutNow while committed
// entries are waiting to be applied, and under load the leader's latest commit index arrives in the same batch as
// TimeoutNow. The leader accepts no proposals during a transfer, so this replica soon applies all entries, and a
// redelivery then succeeds.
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

// timeoutNowRedeliveryWindow returns how long after its arrival a TimeoutNow may be redelivered.
func (r *Replica) timeoutNowRedeliveryWindow() time.Duration { return r.electionTimeout / 3 }

// deliverTimeoutNow delivers m as the only message of batch, unless the transfer has ended. The check is needed because
// the timers of repeatTimeoutNow may fire late. A late TimeoutNow could depose a leader that has abandoned the
// transfer, in favor of a replica that lacks its newest entries.
func (r *Replica) deliverTimeoutNow(batch raftpb.MessageBatch, m raftpb.Message, receivedAt time.Time) {
	if leader, term := r.shard(m.ShardID).Leader(); leader == m.From && term == m.Term && time.Since(receivedAt) < r.timeoutNowRedeliveryWindow() {
		batch.Requests = []raftpb.Message{m}
		r.deliver(batch)
	}
}
