package replica

import "time"

// This file keeps proposals working in a CPU-starved process. See docs/design/starvation.md.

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
