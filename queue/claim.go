package queue

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Mode is how a lock is held. The numbers are part of the durable format.
type Mode uint8

const (
	Exclusive Mode = 1 // a single holder
	Shared    Mode = 2 // any number of shared holders
	Counted   Mode = 3 // a semaphore: as many holders as the permits allow
)

// String returns the mode's name in lower case.
func (m Mode) String() string {
	names := [...]string{Exclusive: "exclusive", Shared: "shared", Counted: "counted"}
	if m.Valid() {
		return names[m]
	}
	return "mode?"
}

// Valid reports whether m is a mode that this version supports.
func (m Mode) Valid() bool { return m >= Exclusive && m <= Counted }

// A Claim is a lock request on one name, from the time it joins the queue until its hold ends. It is identified by
// (Session, Seq), never by the session alone: two goroutines of one session exclude each other just as two processes
// do. A request for several names has one claim per name, linked by Join.
type Claim struct {
	Session sessions.ID   // the requesting session
	Seq     uint64        // request number within the process, starting at 1
	Mode    Mode          // the requested mode, or Shared after a downgrade
	Token   fencing.Token // zero while waiting
	At      int64         // Unix milliseconds, for display: start of the wait, then time of the grant

	Permits uint32   // Counted: number of permits requested
	Slots   []uint32 // Counted: which permits the claim holds, as ascending indexes; nil while waiting
	Terms   *Terms   // time limits of the hold; nil for none
	Value   string   // value that the holder publishes with the lock
	State   State    // flags

	ticket     uint32 // in a long queue: a number that increases along the waiters, from which Ahead computes the position
	queue      *Queue
	prev, next *Claim
	parts      []*Claim // all claims of a multi-name request, sorted by name
}

// Terms are the time limits of a request. A zero duration means no limit.
type Terms struct {
	MaxHold time.Duration // the hold ends after this long
	MinHold time.Duration // the hold lasts at least this long, unless its session is lost
	Delay   time.Duration // lock delay: the name is not granted for this long after the hold was lost
}

// A State is a set of flags on a claim. Two of them concern caching: a process may keep holding a lock after its caller
// has released it, so that it can grant the lock again without a round trip. Such a lock is idle while no caller has
// it.
type State uint8

const (
	Started  State = 1 << iota // the holder has confirmed the grant, so the MaxHold timer has started
	Matured                    // MinHold has elapsed
	Leaving                    // released, but still a holder until MinHold elapses; no longer depends on its session
	Lingers                    // the process may cache the lock; a waiter with this flag asks to cache it once granted
	Tries                      // a try-lock (non-blocking) request; queued only until the process that caches the lock reports whether it is idle
	Repeated                   // an RPC client retried its acquire, so several calls share the claim; any of them may have reported the grant to the client
)

// Is reports whether all flags of s are set.
func (c *Claim) Is(s State) bool { return c.State&s == s }

// Holds reports whether the claim was granted.
func (c *Claim) Holds() bool { return !c.Token.IsZero() }

// tryLockDelta returns 1 for a try-lock request and 0 otherwise.
func (c *Claim) tryLockDelta() int32 {
	if c.Is(Tries) {
		return 1
	}
	return 0
}

// Plain reports whether the claim is exclusive, on a single name, and has no time limits, value or flags. Nearly all
// claims are plain.
func (c *Claim) Plain() bool {
	return c.Mode == Exclusive && c.Terms == nil && c.Value == "" && c.parts == nil && c.State == 0
}

// Queue returns the queue of the claim, or nil.
func (c *Claim) Queue() *Queue { return c.queue }

// Join links claims on several names into one request, which is granted atomically. parts must be sorted by name.
func Join(parts []*Claim) {
	for _, c := range parts {
		c.parts = parts
	}
}

// Joint reports whether the claim is part of a multi-name request. While a snapshot is being loaded, Parts may not
// include the other claims yet.
func (c *Claim) Joint() bool { return c.parts != nil }

// Parts returns all claims of the request: those joined with c, or only c.
func (c *Claim) Parts() []*Claim {
	if c.parts == nil {
		return []*Claim{c}
	}
	return c.parts
}

// ready reports whether every claim of the request is first in its queue and compatible with the holders. c itself must
// be first in its queue.
func (c *Claim) ready() bool {
	if c.parts == nil {
		return c.queue.canHold(c)
	}
	for _, p := range c.parts {
		if p.queue == nil || p.queue.waiters.head != p || !p.queue.canHold(p) {
			return false
		}
	}
	return true
}

// Leave removes c from its queue, whether it holds or waits, in at most logarithmic time. The caller should then call
// Queue.Next. Claims joined with c stay in their queues.
func (c *Claim) Leave() {
	q := c.queue
	if q == nil {
		return
	}
	if c.Holds() {
		q.holders.remove(c)
		q.permits.free(c.Slots)
	} else {
		q.waiters.remove(c)
		q.tryLocks -= c.tryLockDelta()
	}
	c.queue = nil
}

// Downgrade turns an exclusive holder into a shared one that keeps its token. The caller should then call Queue.Next,
// which may return shared waiters.
func (c *Claim) Downgrade() { c.Mode = Shared }

// Ahead returns the number of waiters before c in its queue: 0 if it holds or is next. It
// takes at most logarithmic time.
func (c *Claim) Ahead() int {
	if c.queue == nil || c.Holds() {
		return 0
	}
	return c.queue.waiters.ahead(c)
}
