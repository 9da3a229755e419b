package admission

import (
	"context"
	"sync/atomic"
	"time"
)

// A Ticket represents an acquire that may have to wait before it is enqueued for sending, because its session or
// connection is not open yet, or because the cluster is overloaded.
//
// A lane is the path to one destination of calls: the Raft log, or one slot (a shard of the in-memory fast tier).
// During an overload, the congested lanes take turns to send. All calls that wait in a lane share its next turn.
//
// Goroutines wake in any order, so the ticket also records the call's position among the calls for the same lock name.
// The methods accept a nil receiver and must be called from a single goroutine.
type Ticket struct {
	gate     *Gate
	lockName string
	turn     *turn     // nil if the lane was not congested
	deadline time.Time // of a call that waits for its turn; zero if it has none, or need not wait
	removed  bool      // whether the ticket has been removed from gate.ticketQueues

	// Guarded by gate.mu.
	prev, next *Ticket
	atHead     chan struct{} // closed when the ticket reaches the head of its list; nil if it started there
}

// ticketQueues holds the tickets of calls that are not enqueued yet, in one FIFO linked list per lock name.
type ticketQueues struct {
	tails  map[string]*Ticket
	length atomic.Int64 // total number of tickets; read without Gate.mu
}

func (q *ticketQueues) push(t *Ticket) {
	if t.prev = q.tails[t.lockName]; t.prev != nil {
		t.prev.next, t.atHead = t, make(chan struct{})
	}
	if q.tails == nil {
		q.tails = make(map[string]*Ticket)
	}
	q.tails[t.lockName] = t
	q.length.Add(1)
}

func (q *ticketQueues) remove(t *Ticket) {
	switch {
	case t.next != nil:
		if t.next.prev = t.prev; t.prev == nil {
			close(t.next.atHead)
		}
	case t.prev != nil:
		q.tails[t.lockName] = t.prev
	default:
		delete(q.tails, t.lockName)
	}
	if t.prev != nil {
		t.prev.next = t.next
	}
	t.prev, t.next = nil, nil
	if q.length.Add(-1) == 0 {
		q.tails = nil // a map never shrinks
	}
}

// AwaitTurn waits until the call's lane may send or the node stops. It returns ctx.Err() if ctx is done first, and
// ErrBusy if the turn has come too late for the call's deadline.
func (t *Ticket) AwaitTurn(ctx context.Context) error {
	if t == nil || t.turn == nil {
		return nil
	}
	if err := t.await(ctx, t.turn.ready); err != nil || t.deadline.IsZero() {
		return err
	}
	return t.gate.recheckDeadline(t.turn.lane, t.deadline)
}

// AwaitEarlier waits until all earlier calls for the same name have been enqueued or have returned, or the node stops.
// It returns ctx.Err() if ctx is done first.
func (t *Ticket) AwaitEarlier(ctx context.Context) error {
	if t == nil || t.removed || t.atHead == nil {
		return nil
	}
	return t.await(ctx, t.atHead)
}

func (t *Ticket) await(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
	case <-t.gate.env.Ctx.Done(): // the acquire itself reports the node's error
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// UnblockNext lets the next call for the same name proceed. It is called once this call is enqueued for sending, or has
// failed. It is idempotent.
func (t *Ticket) UnblockNext() {
	if t == nil || t.removed {
		return
	}
	t.removed = true
	t.gate.mu.Lock()
	defer t.gate.mu.Unlock()
	t.gate.ticketQueues.remove(t)
}

// Release must be called once, when the acquire returns. A turn normally ends when a batch of its calls is applied. The
// calls may all return without sending one, so releasing the turn's last ticket ends it too.
func (t *Ticket) Release() {
	if t.UnblockNext(); t == nil || t.turn == nil {
		return
	}
	g := t.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	// A call whose batch was applied may have waited in the lock's queue, which is no overload.
	if !t.deadline.IsZero() && !t.turn.answered && t.turn.lane.congested() && time.Until(t.deadline) <= 0 {
		g.recordMissLocked()
	}
	if t.turn.tickets--; t.turn.tickets == 0 && g.current == t.turn {
		g.advanceLocked()
	}
}
