package local

import (
	"container/heap"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// A timerQueue tracks the deadlines of the state machine's running timers, such as the limit on how long a lock may be
// held. A deadline counts from when this replica applied the entry that started the timer, except for the lock delay
// of a slot (see timerStartLocked). Every replica keeps a queue, but only the leader acts on it.
type timerQueue struct {
	byID map[lockfsm.TimerID]*timer
	heap timerHeap
}

type timer struct {
	id       lockfsm.TimerID
	deadline time.Time
	index    int // position in the heap
}

// deadline returns when a timer expires, and whether it is running.
func (q *timerQueue) deadline(id lockfsm.TimerID) (at time.Time, ok bool) {
	if x := q.byID[id]; x != nil {
		return x.deadline, true
	}
	return time.Time{}, false
}

// start adds a timer. A timer that is already running keeps its deadline.
func (q *timerQueue) start(id lockfsm.TimerID, at time.Time) {
	if q.byID == nil {
		q.byID = make(map[lockfsm.TimerID]*timer)
	}
	if q.byID[id] == nil {
		x := &timer{id: id, deadline: at}
		q.byID[id] = x
		heap.Push(&q.heap, x)
	}
}

// postpone changes the deadline of a running timer.
func (q *timerQueue) postpone(id lockfsm.TimerID, at time.Time) {
	if x := q.byID[id]; x != nil {
		x.deadline = at
		heap.Fix(&q.heap, x.index)
	}
}

// stop removes a timer.
func (q *timerQueue) stop(id lockfsm.TimerID) {
	if x := q.byID[id]; x != nil {
		heap.Remove(&q.heap, x.index)
		delete(q.byID, id)
	}
}

// reconcile makes the queue match the running timers of a restored snapshot. A timer that was not tracked yet starts
// now, so it may expire late but never early.
func (q *timerQueue) reconcile(running map[lockfsm.TimerID]time.Duration, now time.Time) {
	for id := range q.byID {
		if _, ok := running[id]; !ok {
			q.stop(id)
		}
	}
	for id, d := range running {
		q.start(id, now.Add(d))
	}
}

// expired returns up to limit timers that have expired. They stay in the queue until an applied entry stops them.
func (q *timerQueue) expired(now time.Time, limit int) (ids []lockfsm.TimerID) {
	// Walk the heap from the root, and skip the subtree of a timer that has not expired: its deadlines are no earlier.
	pending := []int{0}
	for len(pending) > 0 && len(ids) < limit {
		i := pending[0]
		pending = pending[1:]
		if i < len(q.heap) && !now.Before(q.heap[i].deadline) {
			ids = append(ids, q.heap[i].id)
			pending = append(pending, 2*i+1, 2*i+2)
		}
	}
	return ids
}

// timerHeap is a min-heap of timers, ordered by deadline.
type timerHeap []*timer

func (h timerHeap) Len() int { return len(h) }

func (h timerHeap) Less(i, j int) bool { return h[i].deadline.Before(h[j].deadline) }

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *timerHeap) Push(x any) {
	p := x.(*timer)
	p.index = len(*h)
	*h = append(*h, p)
}

func (h *timerHeap) Pop() any {
	old := *h
	x := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return x
}
