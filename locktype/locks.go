package locktype

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A LockInfo describes one lock.
type LockInfo struct {
	Name         string
	Mode         queue.Mode // of the holders, or of the first waiter; zero if there is neither
	Holders      []Holder   // in the order of their grants
	Waiters      []Waiter   // in the order of the queue
	Limit        int        // of a counted lock: its number of permits
	Taken        int        // of a counted lock: how many permits are taken
	DelayedUntil time.Time  // until when a LockDelay keeps it from being granted, as seen here; zero if none does
}

// A Holder is a holder of a lock. Its times are for display: they come from the wall clocks
// of two machines, and nothing is decided by them. Of a lock that lingers, Token and
// AcquiredAt are those of the first grant; the Token of the present Hold may be larger.
type Holder struct {
	Session    sessions.ID
	Hold       uint64 // identifies the hold, together with Session
	Owner      string // empty if the session has ended and MinHold keeps the hold
	Replica    uint64 // or the number of a client: see sessions.IsClient
	Mode       queue.Mode
	Token      fencing.Token
	Value      string    // the value that the holder publishes
	Slots      []int     // of a counted lock: its permits, in order
	Names      []string  // all names of the hold, if there are several
	AcquiredAt time.Time // by the wall clock of the process whose call freed the lock
	LeaseUntil time.Time // when its session may expire unless it is renewed, as seen here; zero if unknown
	MaxHold    time.Duration
	HeldUntil  time.Time // when MaxHold ends the hold, as seen here; zero if there is no MaxHold, or the grant has not reached the holder yet
	MinHold    time.Duration
	Released   bool      // its holder released it, and MinHold keeps it
	KeptUntil  time.Time // until when MinHold keeps a released hold, as seen here; zero if it does not
	LockDelay  time.Duration
	Lingers    bool // its process may keep it idle, and gives it up when another caller asks: see Linger
}

// A Waiter is a waiter in the queue of a lock.
type Waiter struct {
	Session sessions.ID
	Hold    uint64 // identifies the wait, together with Session; the hold keeps it
	Owner   string
	Replica uint64 // as in Holder
	Mode    queue.Mode
	Permits int       // of a counted lock: how many it asks for
	Value   string    // the value that the waiter publishes
	Names   []string  // all names of the wait, if there are several
	Since   time.Time // by the waiter's wall clock; for display
}

// A SessionInfo describes a session.
type SessionInfo struct {
	ID         sessions.ID
	Owner      string
	Replica    uint64 // or the number of a client: see sessions.IsClient
	TTL        time.Duration
	OpenedAt   time.Time // by its process's wall clock; for display
	RenewedAt  time.Time // when this replica applied its process's last renewal; zero if unknown
	LeaseUntil time.Time // when it may expire unless it is renewed, as seen here; zero if unknown
	Holds      int       // names that it holds
	Waits      int       // places that it has in wait queues
}

// A ClientInfo describes a client: a process without a replica, which locks through one. See package remote.
type ClientInfo struct {
	ID        uint64        // its number, which its sessions have as their Replica
	Owner     string        // of its first session; empty while it has none
	Replica   uint64        // through which it speaks; 0 if this replica has not heard that yet
	LinkedAt  time.Time     // since when, as seen here; zero if this replica started later
	TTL       time.Duration // after which it is forgotten unless it is renewed
	RenewedAt time.Time     // when this replica applied its last renewal; zero if unknown
	Sessions  int
	Holds     int // strict names that it holds; Node.Sessions shows the fast ones
	Waits     int // places that it has in wait queues
}

// A SlotInfo describes a slot of the fast tier. The names of the tier are cut into slots, and the owner of a slot grants those that
// belong to it.
type SlotInfo struct {
	Slot  int
	Owner uint64    // a replica; 0 for none: nobody uses the slot, or its owner was lost
	Since time.Time // by the wall clock of the process whose call gave it the slot; zero without an owner
	Names int       // that are held or waited for, as the owner says
	Holds int
	Waits int
	Err   error // why the owner did not say, or nil
}

// A JobInfo has the last claimed tick of a job.
type JobInfo struct {
	Name      string
	Tick      int64
	Replica   uint64    // that claimed it, or the number of a client: see sessions.IsClient
	ClaimedAt time.Time // by that process's wall clock; for display
}

// Ahead returns how far the tick is after now, if it reads as a Unix time of the years 2001
// to 2286, in seconds, milliseconds, microseconds or nanoseconds. A job whose tick is far
// ahead cannot run until then: see Admin.ForgetJob.
func (i JobInfo) Ahead(now time.Time) time.Duration {
	var at time.Time
	switch t := i.Tick; {
	case t >= 1e9 && t < 1e10:
		at = time.Unix(t, 0)
	case t >= 1e12 && t < 1e13:
		at = time.UnixMilli(t)
	case t >= 1e15 && t < 1e16:
		at = time.UnixMicro(t)
	case t >= 1e18:
		at = time.Unix(0, t)
	default:
		return 0
	}
	return max(at.Sub(now), 0)
}

// An Audit says which operator acts on the locks of others, and why. Both fields are
// required: 1 to MaxReasonLen bytes of UTF-8 each, without zero bytes. The holder receives
// both; nothing else reads them.
type Audit struct {
	By     string
	Reason string
}

// A YieldRequest is a request to give a lock up, by Admin.RequestYield.
type YieldRequest struct{ Audit }
