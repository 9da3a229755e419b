// Package queue implements the wait queue of one lock: its holders, its waiters and their order.
//
// The package uses no clock, goroutines or I/O. It alone decides which requests may hold the lock at the same time. The
// caller decides which sessions are alive and which fencing token a grant gets.
package queue

import (
	"iter"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A Queue stores the claims (lock requests) on one name, both holders and waiters, in arrival order. The zero Queue is
// a free lock. A claim is in at most one queue.
//
// A try-lock request normally fails without entering the queue. The exception is a lock that a process caches, which
// means that it keeps the lock after a release. The request then waits, with the flag Tries, until that process reports
// whether the lock is idle.
type Queue struct {
	Name string // name of the lock

	limit    uint32 // total permits of a counted lock (a semaphore), otherwise 0
	tryLocks int32  // number of waiters that are try-lock requests
	holders  list
	waiters  waiters
	permits  permitSet
	delays   *delays // nil for none
}

// A Delay is a lock delay. It blocks grants after a hold was lost, because the former holder may not know of the loss
// yet.
type Delay struct {
	ID  uint64        // chosen by the caller, who passes it to EndDelay
	For time.Duration // length of the delay; the caller runs the timer
}

// Limit returns the number of permits, 0 if the lock is not a counted one.
func (q *Queue) Limit() uint32 { return q.limit }

// SetLimit makes the lock a counted one with the given number of permits, or changes that number. Current holders keep
// their permits. The caller should then call Next.
func (q *Queue) SetLimit(permits uint32) { q.limit = permits }

// InUse reports whether there is a holder or a waiter. Otherwise the lock has no mode, and
// the next claim sets it.
func (q *Queue) InUse() bool { return q.holders.n > 0 || q.waiters.n > 0 }

// Taken returns the number of permits that are taken.
func (q *Queue) Taken() uint32 { return q.permits.taken }

// Free reports whether the lock is free for c, a new claim: c is compatible with the holders, and there are no waiters.
// It changes nothing.
func (q *Queue) Free(c *Claim) bool {
	return q.waiters.n == 0 && q.canHold(c)
}

// canHold reports whether c is compatible with the current holders and no lock delay is running.
func (q *Queue) canHold(c *Claim) bool {
	switch {
	case q.Delayed():
		return false
	case c.Mode == Counted:
		return q.permits.taken+c.Permits <= q.limit
	case c.Mode == Shared:
		return q.holders.n == 0 || q.holders.head.Mode == Shared
	}
	return q.holders.n == 0
}

// Generation returns the token of the current generation: shared holders that overlap in time form a generation and
// have the same token. It returns zero if a new holder in mode m needs a new token.
func (q *Queue) Generation(m Mode) fencing.Token {
	if m == Shared && q.holders.n > 0 {
		return q.holders.head.Token
	}
	return 0
}

// Hold makes c a holder with token t, and stores the indexes of its permits in c.Slots. Free or Next must have shown
// that c can be granted.
func (q *Queue) Hold(c *Claim, t fencing.Token) {
	if c.Mode == Counted {
		c.Slots = q.permits.take(c.Permits)
	}
	q.addHolder(c, t)
}

func (q *Queue) addHolder(c *Claim, t fencing.Token) {
	if c.queue != nil {
		c.queue.waiters.remove(c)
		q.tryLocks -= c.tryLockDelta()
		c.State &^= Tries
	}
	c.Token = t
	c.queue = q
	q.holders.push(c)
}

// Restore adds c as a holder when a snapshot is loaded. It returns false if c is incompatible with the other holders or
// its permits are taken.
func (q *Queue) Restore(c *Claim) bool {
	ok := q.holders.n == 0 || c.Mode != Exclusive && c.Mode == q.holders.head.Mode
	if c.Mode == Counted {
		ok = ok && q.limit > 0 && len(c.Slots) == int(c.Permits)
	} else {
		ok = ok && q.limit == 0 && len(c.Slots) == 0
	}
	ok = ok && slices.IsSorted(c.Slots) && q.permits.mark(c.Slots)
	q.addHolder(c, c.Token)
	return ok
}

// Wait appends c to the waiters. It does not block.
func (q *Queue) Wait(c *Claim) {
	c.queue = q
	q.waiters.push(c)
	q.tryLocks += c.tryLockDelta()
}

// Prefer moves a waiter to the head of the queue.
func (q *Queue) Prefer(c *Claim) {
	q.waiters.remove(c)
	q.waiters.pushFront(c)
}

// Next returns the first waiter if it can be granted now, or nil. For a multi-name request, its claims in all other
// queues must be grantable too. The caller grants them with Hold and calls Next again.
func (q *Queue) Next() *Claim {
	if c := q.waiters.head; c != nil && c.ready() {
		return c
	}
	return nil
}

// AddDelay keeps the lock from being granted until EndDelay.
func (q *Queue) AddDelay(d Delay) {
	if q.delays == nil {
		q.delays = new(delays)
	}
	q.delays.add(d)
}

// EndDelay removes a lock delay. The caller should then call Next.
func (q *Queue) EndDelay(id uint64) {
	if q.delays == nil {
		return
	}
	if q.delays.end(id); q.delays.running == 0 {
		q.delays = nil
	}
}

// Delays returns the lock delays, the oldest first.
func (q *Queue) Delays() []Delay {
	if q.delays == nil {
		return nil
	}
	return q.delays.list()
}

// Delayed reports whether there is a lock delay, in constant time.
func (q *Queue) Delayed() bool { return q.delays != nil }

// Empty reports whether there is no holder, waiter or delay, so that the queue can be discarded.
func (q *Queue) Empty() bool { return !q.InUse() && !q.Delayed() }

// Holders yields the holders in the order in which they were granted.
func (q *Queue) Holders() iter.Seq[*Claim] {
	// With the method value q.holders.all, the body of each loop and its variables would escape to the heap.
	return func(yield func(*Claim) bool) { q.holders.all(yield) }
}

// Waiters yields the waiters, the next one first.
func (q *Queue) Waiters() iter.Seq[*Claim] {
	return func(yield func(*Claim) bool) { q.waiters.all(yield) } // no method value: see Holders
}

// Holding returns the number of holders.
func (q *Queue) Holding() int { return q.holders.n }

// Waiting returns the number of waiters.
func (q *Queue) Waiting() int { return q.waiters.n }

// Trying returns the number of waiters that are try-lock requests: those with the Tries flag.
func (q *Queue) Trying() int { return int(q.tryLocks) }

// Lingering returns the holder whose process caches the lock, or nil. To linger is to keep a lock cached after a
// release, and the Lingers flag marks such a holder. Its lock may be idle.
func (q *Queue) Lingering() *Claim {
	if c := q.holders.head; c != nil && c.Is(Lingers) {
		return c
	}
	return nil
}

// Hopeful reports whether a try-lock request still has a chance of a grant, and so should wait in this queue rather
// than fail now. It has one if the holder caches the lock, which may be idle. It also has one if there is no holder and
// the first waiter is a try-lock request too: that waiter is waiting for a cached lock on another of its names.
func (q *Queue) Hopeful() bool {
	switch {
	case q.Delayed():
		return false
	case q.holders.n > 0:
		return q.Lingering() != nil
	}
	return q.waiters.n > 0 && q.waiters.head.Is(Tries)
}

// Alone returns the only claim of an uncontended lock, or nil. The claim must be a plain holder (exclusive, on one
// name, without options), and the queue must have no other holder, waiter or delay.
func (q *Queue) Alone() *Claim {
	if c := q.holders.head; q.holders.n == 1 && q.waiters.n == 0 && !q.Delayed() && c.Plain() {
		return c
	}
	return nil
}
