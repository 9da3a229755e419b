package fast

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
)

// An openQueue lets a client open one slot at a time. After a deploy, all clients open all slots at once, before admission
// control has seen any answer.
//
// An open may also be slow because its slot has no owner, or because the path is long. So unless the cluster is overloaded, an
// open waits for others only briefly.
type openQueue struct {
	manager *session.Manager
	head    chan struct{} // a semaphore; only the first waiting open needs a timer

	mu        sync.Mutex      // a leaf lock
	answered  <-chan struct{} // closed when the last open is over; nil before the first
	startedAt time.Duration   // uptime at which the last open began
}

func newOpenQueue(m *session.Manager) *openQueue {
	return &openQueue{manager: m, head: make(chan struct{}, 1)}
}

// briefWait is long enough for an unanswered open to count as a sign of an overload.
func (q *openQueue) briefWait() time.Duration { return q.manager.ElectionTimeout / 8 }

// tryBegin begins an open, which is over when answered is closed. It reports false if another open is under way.
func (q *openQueue) tryBegin(answered <-chan struct{}) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.answered != nil && !proc.IsClosed(q.answered) {
		return false
	}
	q.answered = answered
	q.startedAt = q.manager.Uptime()
	return true
}

// begin begins an open beside the one that is under way.
func (q *openQueue) begin(answered <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.answered = answered
	q.startedAt = q.manager.Uptime()
}

func (q *openQueue) last() (answered <-chan struct{}, startedAt time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.answered, q.startedAt
}

// await waits until an open may begin, and reports false if it is no longer needed by then, or stop is closed.
func (q *openQueue) await(answered <-chan struct{}, isNeeded func() bool, stop <-chan struct{}) bool {
	m := q.manager
	waitingSince := m.Uptime()
	select {
	case q.head <- struct{}{}:
		defer func() { <-q.head }()
	case <-stop:
	}
	for !proc.IsClosed(stop) && isNeeded() {
		if m.Load.IsOverloaded() {
			m.Load.YieldHandshake(stop)
			break
		}
		if q.tryBegin(answered) {
			return true
		}
		other, otherStart := q.last()
		waitingSince = min(waitingSince, otherStart)
		wait := waitingSince + q.briefWait() - m.Uptime()
		if m.Load.WasOverloaded() { // all the opens that were put off have waited for long
			wait = otherStart + m.ElectionTimeout/2 - m.Uptime()
		}
		if wait <= 0 {
			if !m.Load.SeemsOverloaded() {
				break
			}
			wait = m.ElectionTimeout
		}
		m.Sleep(wait, other, stop)
	}
	if proc.IsClosed(stop) || !isNeeded() {
		return false
	}
	q.begin(answered)
	return true
}
