package election

import (
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/work"
)

// A runRequest is an operator's request as this process has received it.
type runRequest struct {
	work.RunRequest
	by string
}

// jobRequests tells all processes that this one schedules a job, and so receives an operator's requests for a run.
type jobRequests struct {
	value    *work.Value
	upcoming []int64 // as published

	mu      sync.Mutex
	pending *runRequest   // or nil
	wake    chan struct{} // closed while a request is pending
}

func newJobRequests(node *quorumlock.Node, job string) *jobRequests {
	q := &jobRequests{wake: make(chan struct{})}
	q.value = door.Publisher(node).NewValue(work.OfSchedule.Lock(job), q.receive)
	return q
}

func (q *jobRequests) close() { q.value.Set("") }

// showSchedule publishes the next planned times. It writes them anew only once half of them have passed.
func (q *jobRequests) showSchedule(schedule *cron.Schedule, now int64) {
	isCurrent := len(q.upcoming) > 0 && now < q.upcoming[len(q.upcoming)/2] && schedule.Next(now) >= q.upcoming[0]
	if !isCurrent {
		q.upcoming = schedule.Upcoming(now, work.UpcomingTimes)
		q.value.Set(work.Schedule{Upcoming: q.upcoming}.Encode())
	}
}

// receive keeps the request with the highest number. The others have been claimed, or will never be.
func (q *jobRequests) receive(audit quorumlock.Audit) {
	request, ok := work.ParseRunRequest(audit.Reason)
	q.mu.Lock()
	defer q.mu.Unlock()
	if !ok || q.pending != nil && q.pending.Number >= request.Number {
		return
	}
	if q.pending == nil {
		close(q.wake)
	}
	q.pending = &runRequest{RunRequest: request, by: audit.By}
}

// next returns the pending request, or nil.
func (q *jobRequests) next() *runRequest {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pending
}

func (q *jobRequests) isPending() bool { return q.next() != nil }

// arrived returns a channel that is closed once a request is pending.
func (q *jobRequests) arrived() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.wake
}

// dropUpTo drops the pending request unless its number is above the given one.
func (q *jobRequests) dropUpTo(number int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending != nil && q.pending.Number <= number {
		q.pending, q.wake = nil, make(chan struct{})
	}
}
