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
	Mode         queue.Mode // mode of the holders, or of the first waiter; zero if there is neither
	Holders      []Holder   // in grant order
	Waiters      []Waiter   // in queue order
	Limit        int        // total permits of a counted lock (a semaphore)
	Taken        int        // permits in use
	DelayedUntil time.Time  // end of the LockDelay that blocks grants, as seen by this replica; zero if there is none
}

// A Holder describes one holder of a lock. Its times are for display only: they come from the wall clocks of two
// machines, and no decision depends on them. For a lingering (cached) lock, Token and AcquiredAt refer to the first
// grant. The process may have granted the lock locally since then, with larger tokens.
type Holder struct {
	Session    sessions.ID
	Hold       uint64 // ID of the hold within its session: the sequence number of the lock request
	Owner      string // the session's display name; empty if the session has ended and MinHold retains the hold
	Replica    uint64 // the holder's process: a replica ID, or the number of a client (a process without a replica); see sessions.IsClient
	Mode       queue.Mode
	Token      fencing.Token
	Value      string        // the value that the holder publishes
	Slots      []int         // ascending indexes of the holder's permits of a counted lock; unrelated to SlotInfo
	Names      []string      // if several locks were acquired together, the names of all of them; otherwise nil
	AcquiredAt time.Time     // time of the grant, on the wall clock of the process whose call caused it
	LeaseUntil time.Time     // when the session may expire without a renewal, as seen by this replica; zero if unknown
	MaxHold    time.Duration // the MaxHold option: the longest time that the lock may be held, from when the holder acknowledges the grant
	HeldUntil  time.Time     // when MaxHold ends the hold, as seen by this replica; zero without MaxHold, or before its timer starts
	MinHold    time.Duration // the MinHold option: the shortest time from this grant to the next
	Released   bool          // the holder released the lock, but MinHold retains it
	KeptUntil  time.Time     // when MinHold stops retaining a released hold, as seen by this replica; otherwise zero
	LockDelay  time.Duration // the LockDelay option: how long grants are blocked if the hold is lost
	Lingers    bool          // the process may cache the idle lock until another caller requests it: see Linger
}

// A Waiter describes one request in the wait queue of a lock.
type Waiter struct {
	Session sessions.ID
	Hold    uint64 // ID of the request within its session, which becomes Holder.Hold after the grant
	Owner   string // the session's display name
	Replica uint64 // as in Holder
	Mode    queue.Mode
	Permits int       // permits requested of a counted lock
	Value   string    // the value that the waiter publishes
	Names   []string  // if several locks are requested together, the names of all of them; otherwise nil
	Since   time.Time // start of the wait on the waiter's wall clock; for display
}

// A SessionInfo describes a session: a lease that owns locks.
type SessionInfo struct {
	ID         sessions.ID
	Owner      string        // display name
	Replica    uint64        // as in Holder
	TTL        time.Duration // how long the session lasts without a renewal
	OpenedAt   time.Time     // wall clock time of the session's process; for display
	RenewedAt  time.Time     // when this replica applied the process's last renewal; zero if unknown
	LeaseUntil time.Time     // when the session may expire without a renewal, as seen by this replica; zero if unknown
	Holds      int           // number of names held
	Waits      int           // number of names waited for
}

// A ClientInfo describes a client: a process that has no replica and acquires locks through one. See package remote.
type ClientInfo struct {
	ID        uint64        // client number, which its sessions have as their Replica
	Owner     string        // owner of its first session; empty if it has none
	Replica   uint64        // ID of the replica that the client is connected to; 0 if this replica does not know yet
	LinkedAt  time.Time     // when it connected, as seen by this replica; zero if this replica started later
	TTL       time.Duration // time without a renewal after which the client is removed
	RenewedAt time.Time     // when this replica applied its last renewal; zero if unknown
	Sessions  int           // number of open sessions
	Holds     int           // number of names held, except fast-tier names: Node.Sessions shows those too
	Waits     int           // number of names waited for
}

// A SlotInfo describes a slot of the fast tier, whose locks are not replicated. The tier's names are partitioned into
// slots, and the replica that owns a slot grants the locks in it.
type SlotInfo struct {
	Slot  int       // index of the slot
	Owner uint64    // ID of the replica that owns the slot; 0 if the slot is unused or its owner was lost
	Since time.Time // when the owner acquired the slot's ownership lock (see Holder.AcquiredAt); zero without an owner
	Names int       // names held or waited for, as reported by the owner
	Holds int       // holds, as reported by the owner
	Waits int       // waiters, as reported by the owner
	Err   error     // why the owner did not report, or nil
}

// A JobInfo describes the last claimed tick (scheduled run) of a job. A job of election.Cron that has had no run yet has
// only its Name, so its Replica is 0.
type JobInfo struct {
	Name      string
	Tick      int64     // number of the run; with Node.ClaimTime, its Unix time in milliseconds
	Replica   uint64    // the process that claimed the tick, as in Holder
	ClaimedAt time.Time // wall clock time of that process; for display

	// Skipped means that Node.ClaimTime gave the run to nobody, because it was planned before this cluster began.
	Skipped bool `json:",omitempty"`
	// Running means that the run, which is one of election.Cron, has no outcome yet.
	Running bool `json:",omitempty"`
	// Failed means that the run, which is one of election.Cron, has failed or lost its process, and has not succeeded since.
	Failed bool `json:",omitempty"`
	// Restored means that the tick is from a backup or an earlier cluster. Replica is then the one that restored it, and
	// Skipped is unknown.
	Restored bool

	// LastSuccess is when the last successful run of election.Cron ended, or zero if none is on record.
	LastSuccess time.Time `json:",omitzero"`
}

// Ahead returns how far the tick is after now, if the tick looks like a Unix time between the years 2001 and 2286 in
// seconds, milliseconds, microseconds or nanoseconds. It returns 0 for any other tick, and for a tick in the past. A
// job whose tick is far ahead cannot run until then: see Admin.ForgetJob.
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

// An Audit records which operator acts on other callers' locks, and why. Both fields are required: 1 to MaxReasonLen
// bytes of UTF-8 each, without zero bytes. They are delivered to the holder and have no other effect.
type Audit struct {
	By     string // name of the operator
	Reason string // why the operator acts
}

// A YieldRequest asks a holder to release its lock. Admin.RequestYield sends it.
type YieldRequest struct{ Audit }
