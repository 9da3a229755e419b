package admission

import (
	"context"
	"sync/atomic"
)

// A Ticket belongs to an acquire that may have to wait before it is enqueued: for its turn, a session or a link. Goroutines
// wake in any order, so it also has the call's place among those for the same name. Its methods accept nil, and are called by
// one goroutine.
type Ticket struct {
	gate *Gate
	name string
	turn *turn // nil if its lane was not congested
	left bool  // it is out of the order

	// The gate's mutex guards these.
	prev, next *Ticket
	first      chan struct{} // closed when prev has become nil; nil if it always was
}

// An order has the tickets of calls that are not enqueued yet, in one linked list for each name.
type order struct {
	last   map[string]*Ticket
	length atomic.Int64 // of all lists; read without the gate's mutex
}

func (o *order) push(t *Ticket) {
	if t.prev = o.last[t.name]; t.prev != nil {
		t.prev.next, t.first = t, make(chan struct{})
	}
	if o.last == nil {
		o.last = make(map[string]*Ticket)
	}
	o.last[t.name] = t
	o.length.Add(1)
}

func (o *order) remove(t *Ticket) {
	switch {
	case t.next != nil:
		if t.next.prev = t.prev; t.prev == nil {
			close(t.next.first)
		}
	case t.prev != nil:
		o.last[t.name] = t.prev
	default:
		delete(o.last, t.name)
	}
	if t.prev != nil {
		t.prev.next = t.next
	}
	t.prev, t.next = nil, nil
	if o.length.Add(-1) == 0 {
		o.last = nil // a map never shrinks
	}
}

// AwaitTurn waits until the call's lane may send, or the node ends. The error is that of ctx.
func (t *Ticket) AwaitTurn(ctx context.Context) error {
	if t == nil || t.turn == nil {
		return nil
	}
	return t.await(ctx, t.turn.open)
}

// AwaitEarlier waits until all earlier calls for the name are enqueued or have returned, or the node ends. The error is that of ctx.
func (t *Ticket) AwaitEarlier(ctx context.Context) error {
	if t == nil || t.left || t.first == nil {
		return nil
	}
	return t.await(ctx, t.first)
}

func (t *Ticket) await(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
	case <-t.gate.env.Ctx.Done(): // the acquire says why
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// Enqueued lets the next call for the name go. It is idempotent.
func (t *Ticket) Enqueued() {
	if t == nil || t.left {
		return
	}
	t.left = true
	t.gate.mu.Lock()
	defer t.gate.mu.Unlock()
	t.gate.order.remove(t)
}

// Release is called once, when the acquire returns. The last ticket of a turn ends it, since no batch may have been sent.
func (t *Ticket) Release() {
	if t.Enqueued(); t == nil || t.turn == nil {
		return
	}
	g := t.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.turn.tickets--; t.turn.tickets == 0 && g.current == t.turn {
		g.nextLocked()
	}
}
