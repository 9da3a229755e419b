package queue

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Mode is how a lock is held. The numbers are part of the durable format.
type Mode uint8

const (
	Exclusive Mode = 1 // alone
	Shared    Mode = 2 // beside others in this mode
	Counted   Mode = 3 // beside others in this mode, as long as there are permits
)

// String returns the mode's name in lower case.
func (m Mode) String() string {
	names := [...]string{Exclusive: "exclusive", Shared: "shared", Counted: "counted"}
	if m.Valid() {
		return names[m]
	}
	return "mode?"
}

// Valid reports whether m is a mode that this version knows.
func (m Mode) Valid() bool { return m >= Exclusive && m <= Counted }

// A Claim is one acquisition of one name, from its place in the queue to the end of its
// hold. Its identity is (Session, Seq), never the session alone: two goroutines of
// one session exclude each other as two processes do. An acquisition of several
// names is a claim on each, which are joined.
type Claim struct {
	Session sessions.ID
	Seq     uint64        // the number of the acquisition in its process, from 1
	Mode    Mode          // as requested, or exclusive downgraded to shared
	Token   fencing.Token // zero while it waits
	At      int64         // Unix milliseconds, for display: waiting since, then holding since

	Permits uint32   // Counted: the number of permits it takes
	Slots   []uint32 // Counted: its slots, in order; nil while it waits
	Terms   *Terms   // nil for none
	Value   string   // the value that its owner publishes
	State   State

	ticket     uint32 // of a waiter in a long queue: see ranks
	queue      *Queue
	prev, next *Claim
	parts      []*Claim // of an acquisition of several names: all of them, in the order of names
}

// Terms are the bounds in time of an acquisition. Zero means none.
type Terms struct {
	MaxHold time.Duration // the hold ends after this time
	MinHold time.Duration // the hold does not end before this time, unless its session is lost
	Delay   time.Duration // the name is not granted for this time after the hold was lost
}

// A State has the flags of a hold with terms, and how a request waits.
type State uint8

const (
	Started  State = 1 << iota // its holder knows of the grant: MaxHold runs
	Matured                    // MinHold is over
	Leaving                    // released before MinHold was over; it no longer depends on its session
	Lingers                    // its process may use it again after a release; of a waiter: it asks for that
	Tries                      // of a waiter: it waits only until the lock is known to be in use
	Repeated                   // of a hosted session: more than one call has asked for it
)

// Is reports whether all flags of s are set.
func (c *Claim) Is(s State) bool { return c.State&s == s }

// Holds reports whether the claim was granted.
func (c *Claim) Holds() bool { return !c.Token.IsZero() }

// tries is 1 for a request that only tries, and 0 for any other.
func (c *Claim) tries() int32 {
	if c.Is(Tries) {
		return 1
	}
	return 0
}

// Plain reports whether the claim is an exclusive one on one name without terms,
// or value, as nearly all are.
func (c *Claim) Plain() bool {
	return c.Mode == Exclusive && c.Terms == nil && c.Value == "" && c.parts == nil && c.State == 0
}

// Queue returns the queue of the claim, or nil.
func (c *Claim) Queue() *Queue { return c.queue }

// Join makes one acquisition of claims on several names, given in the order of their names.
// They are granted together or not at all.
func Join(parts []*Claim) {
	for _, c := range parts {
		c.parts = parts
	}
}

// Joint reports whether the claim is one of several, also while the others are not
// known yet.
func (c *Claim) Joint() bool { return c.parts != nil }

// Parts returns all claims of the acquisition: those that were joined with c, or c
// alone.
func (c *Claim) Parts() []*Claim {
	if c.parts == nil {
		return []*Claim{c}
	}
	return c.parts
}

// ready reports whether every claim of the acquisition is next in its queue and may
// hold.
func (c *Claim) ready() bool {
	if c.parts == nil {
		return c.queue.fits(c)
	}
	for _, p := range c.parts {
		if p.queue == nil || p.queue.waiters.head != p || !p.queue.fits(p) {
			return false
		}
	}
	return true
}

// Leave removes c from its queue, whether it holds or waits, in at most logarithmic time. The caller
// then asks Next. Claims that are joined with c stay where they are.
func (c *Claim) Leave() {
	l := c.queue
	if l == nil {
		return
	}
	if c.Holds() {
		l.holders.remove(c)
		l.slots.free(c.Slots)
	} else {
		l.waiters.remove(c)
		l.tries -= c.tries()
	}
	c.queue = nil
}

// Downgrade turns an exclusive holder into a shared one that keeps its token. The caller
// then asks Next, which returns shared waiters.
func (c *Claim) Downgrade() { c.Mode = Shared }

// Ahead returns the number of waiters before c in its queue: 0 if it holds or is next. It
// takes at most logarithmic time.
func (c *Claim) Ahead() int {
	if c.queue == nil || c.Holds() {
		return 0
	}
	return c.queue.waiters.ahead(c)
}
