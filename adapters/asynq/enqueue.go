package asynqlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hibiken/asynq"
)

// retryDelay is the delay before retrying an enqueue that failed.
const retryDelay = 50 * time.Millisecond

// onDue is asynq's PreEnqueueFunc. It is called when a placeholder is due. This package registers a placeholder with
// asynq in place of each real task. The placeholder is deliberately invalid, so asynq calls this hook but enqueues
// nothing.
func (s *Scheduler) onDue(placeholder *asynq.Task) {
	s.mu.Lock()
	e := s.entries[placeholder]
	s.mu.Unlock()
	if e != nil {
		s.trigger(e)
	}
}

// catchUp runs when this replica becomes the leader. It enqueues the due tasks that the previous leader missed.
func (s *Scheduler) catchUp() {
	s.mu.Lock()
	var entries []*entry
	for _, e := range s.entries {
		entries = append(entries, e)
	}
	s.mu.Unlock()
	for _, e := range entries {
		s.trigger(e)
	}
}

// trigger runs enqueueDue for e. Concurrent calls are coalesced: the first caller loops until no wakeup is pending.
func (s *Scheduler) trigger(e *entry) {
	if e.pendingWakeups.Add(1) > 1 {
		return // the goroutine that is already running will loop again
	}
	for seen := int64(1); seen > 0; seen = e.pendingWakeups.Add(-seen) {
		seen = e.pendingWakeups.Load()
		s.enqueueDue(e)
	}
}

// enqueueDue enqueues e's task for each planned time (scheduled occurrence) that is due and that this replica is the
// first in the cluster to claim. If this replica is not the leader, the times stay pending in e.dueTimes.
func (s *Scheduler) enqueueDue(e *entry) {
	if s.checkLeader() != nil {
		return
	}
	due, passed := e.dueTimes.Advance(s.now())
	for _, planned := range due {
		if s.ctx.Err() != nil {
			return
		}
		won, err := e.claimer.ClaimAfter(s.ctx, planned, passed, func(err error) { s.report(nil, err) })
		passed = nil
		var info *asynq.TaskInfo
		if err == nil && !won {
			continue
		}
		if err == nil {
			info, err = s.enqueue(e, planned)
			if err != nil && !isDuplicate(err) {
				e.claimer.Abandon(planned, cmp.Or(s.ctx.Err(), err)) // the error of Redis would hide a shutdown
			}
		}
		s.report(info, err)
	}
}

func (s *Scheduler) report(info *asynq.TaskInfo, err error) {
	if f := s.opts.Scheduler.PostEnqueueFunc; f != nil {
		f(info, err)
	}
}

// isDuplicate reports whether asynq has refused a task because Redis already has it.
func isDuplicate(err error) bool {
	return errors.Is(err, asynq.ErrTaskIDConflict) || errors.Is(err, asynq.ErrDuplicateTask)
}

// checkLeader returns nil if this replica is the leader now.
func (s *Scheduler) checkLeader() error {
	s.mu.Lock()
	leader := s.leader
	s.mu.Unlock()
	if leader == nil {
		return errors.New("not started")
	}
	return leader.Err()
}

// enqueue enqueues the task for a claimed planned time, retrying for up to Options.Patience. All attempts share a
// receipt, a Redis key that records the first result, so a retry after a lost reply creates no duplicate.
func (s *Scheduler) enqueue(e *entry, planned time.Time) (*asynq.TaskInfo, error) {
	ctx, cancel := context.WithTimeout(withReceipt(s.ctx), s.opts.Patience)
	defer cancel()
	opts := append(slices.Clone(e.opts), asynq.TaskID(TaskID(e.name, planned)))
	for {
		info, err := s.client.EnqueueContext(ctx, e.task, opts...)
		switch {
		case err == nil:
			return info, nil
		case isDuplicate(err), ctx.Err() != nil:
			return nil, err
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			return nil, err
		}
	}
}
