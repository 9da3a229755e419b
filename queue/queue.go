// Package queue is the wait queue of one lock: its holders, its waiters and their order.
//
// It is pure: no clock, no goroutine, no I/O. It alone decides which requests may hold at
// the same time. Its caller decides which sessions live and which token a grant gets.
package queue

import (
	"iter"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A Queue has the holders and waiters of one name, in arrival order. The zero Queue is
// free. A claim is in at most one queue.
type Queue struct {
	Name string

	limit   uint32 // of permits, while the lock is a counted one
	tries   int32  // how many of the waiters only try
	holders list
	waiters waiters
	slots   slots
	delays  *delays // nil for none
}

// A Delay keeps a free lock from being granted after it was lost: its former holder may not
// know yet.
type Delay struct {
	ID  uint64
	For time.Duration
}

// Limit returns the number of permits, 0 if the lock is not a counted one.
func (l *Queue) Limit() uint32 { return l.limit }

// SetLimit makes the lock a counted one with this many permits, or changes their number.
// Holders keep theirs. The caller then asks Next.
func (l *Queue) SetLimit(permits uint32) { l.limit = permits }

// InUse reports whether there is a holder or a waiter. Otherwise the lock has no mode, and
// the next claim sets it.
func (l *Queue) InUse() bool { return l.holders.n > 0 || l.waiters.n > 0 }

// Taken returns the number of permits that are taken.
func (l *Queue) Taken() uint32 { return l.slots.taken }

// Free reports whether a new claim may hold at once: it is compatible with the holders, and
// nobody waits.
func (l *Queue) Free(c *Claim) bool {
	return l.waiters.n == 0 && l.fits(c)
}

// fits reports whether c may hold beside the present holders.
func (l *Queue) fits(c *Claim) bool {
	switch {
	case l.Delayed():
		return false
	case c.Mode == Counted:
		return l.slots.taken+c.Permits <= l.limit
	case c.Mode == Shared:
		return l.holders.n == 0 || l.holders.head.Mode == Shared
	}
	return l.holders.n == 0
}

// Generation returns the token that a new holder in this mode shares with the present
// holders, or zero if it gets one of its own. Readers that overlap are one generation.
func (l *Queue) Generation(m Mode) fencing.Token {
	if m == Shared && l.holders.n > 0 {
		return l.holders.head.Token
	}
	return 0
}

// Hold makes c a holder with this token, and gives it its slots. The caller has asked Free
// or Next.
func (l *Queue) Hold(c *Claim, t fencing.Token) {
	if c.Mode == Counted {
		c.Slots = l.slots.take(c.Permits)
	}
	l.place(c, t)
}

func (l *Queue) place(c *Claim, t fencing.Token) {
	if c.queue != nil {
		c.queue.waiters.remove(c)
		l.tries -= c.tries()
		c.State &^= Tries
	}
	c.Token = t
	c.queue = l
	l.holders.push(c)
}

// Restore makes c a holder again, from a snapshot. It reports false if c is incompatible
// with the other holders, or its slots are taken.
func (l *Queue) Restore(c *Claim) bool {
	ok := l.holders.n == 0 || c.Mode != Exclusive && c.Mode == l.holders.head.Mode
	if c.Mode == Counted {
		ok = ok && l.limit > 0 && len(c.Slots) == int(c.Permits)
	} else {
		ok = ok && l.limit == 0 && len(c.Slots) == 0
	}
	ok = ok && slices.IsSorted(c.Slots) && l.slots.mark(c.Slots)
	l.place(c, c.Token)
	return ok
}

// Wait puts c at the end of the queue.
func (l *Queue) Wait(c *Claim) {
	c.queue = l
	l.waiters.push(c)
	l.tries += c.tries()
}

// Prefer moves a waiter to the head of the queue.
func (l *Queue) Prefer(c *Claim) {
	l.waiters.remove(c)
	l.waiters.pushFront(c)
}

// Next returns the claim that has waited longest, if it and all claims that are joined with
// it may hold now, or nil. The caller grants them with Hold and asks again.
func (l *Queue) Next() *Claim {
	if c := l.waiters.head; c != nil && c.ready() {
		return c
	}
	return nil
}

// AddDelay keeps the lock from being granted until EndDelay.
func (l *Queue) AddDelay(b Delay) {
	if l.delays == nil {
		l.delays = new(delays)
	}
	l.delays.add(b)
}

// EndDelay removes a lock delay. The caller then asks Next.
func (l *Queue) EndDelay(id uint64) {
	if l.delays == nil {
		return
	}
	if l.delays.end(id); l.delays.running == 0 {
		l.delays = nil
	}
}

// Delays returns the lock delays, the oldest first.
func (l *Queue) Delays() []Delay {
	if l.delays == nil {
		return nil
	}
	return l.delays.list()
}

// Delayed reports whether there is a lock delay, in constant time.
func (l *Queue) Delayed() bool { return l.delays != nil }

// Empty reports whether there is no holder, waiter or delay: the queue can be forgotten.
func (l *Queue) Empty() bool { return !l.InUse() && !l.Delayed() }

// Holders yields the holders in the order in which they were granted.
func (l *Queue) Holders() iter.Seq[*Claim] { return l.holders.all }

// Waiters yields the waiters, the next one first.
func (l *Queue) Waiters() iter.Seq[*Claim] { return l.waiters.all }

// Holding returns the number of holders.
func (l *Queue) Holding() int { return l.holders.n }

// Waiting returns the number of waiters.
func (l *Queue) Waiting() int { return l.waiters.n }

// Trying returns how many of those who wait only try.
func (l *Queue) Trying() int { return int(l.tries) }

// Lingering returns the holder whose process may have the lock lie idle, or nil.
func (l *Queue) Lingering() *Claim {
	if c := l.holders.head; c != nil && c.Is(Lingers) {
		return c
	}
	return nil
}

// Hopeful reports whether a request that only tries can still be granted soon: all that it
// waits for is the word of a process that may have a lock idle.
func (l *Queue) Hopeful() bool {
	switch {
	case l.Delayed():
		return false
	case l.holders.n > 0:
		return l.Lingering() != nil
	}
	return l.waiters.n > 0 && l.waiters.head.Is(Tries)
}

// Alone returns the claim that holds the lock if it is a plain one and there is no other
// holder, waiter or delay, and nil otherwise.
func (l *Queue) Alone() *Claim {
	if c := l.holders.head; l.holders.n == 1 && l.waiters.n == 0 && !l.Delayed() && c.Plain() {
		return c
	}
	return nil
}
