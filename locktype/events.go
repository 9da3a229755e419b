package locktype

import (
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Event is one change that a watch reports, or a part of its initial snapshot. The receiver may keep and modify it,
// except for the slice of permit indexes (Slots), which all watchers on a node share. A field whose comment names event
// kinds is set for those kinds.
type Event struct {
	Kind    EventKind
	Name    string        // name of the lock
	Session sessions.ID   // session of the hold or wait
	Hold    uint64        // identifies the hold or wait, together with Session: the sequence number of its lock request
	Owner   string        // display name of that session, if it still exists
	Token   fencing.Token // fencing token of the hold
	Mode    queue.Mode    // EventGranted: the mode of the hold
	Slots   []int         // EventGranted: permit indexes of a counted lock (a semaphore)
	Limit   int           // EventResized: the new number of permits
	Value   string        // EventGranted, EventValue: the value that the holder publishes
	Lingers bool          // EventGranted: the process may keep the lock cached for reuse after a release (the option quorumlock.Linger)
	Cause   error         // EventLost, and EventLeft unless the waiter canceled: ErrSessionExpired, ErrMaxHold, ErrRevoked, ErrPermits, ...
	Locks   []LockInfo    // EventSnapshot: some of the locks in use
}

// An EventKind is the kind of an Event.
type EventKind uint8

// The kinds of events.
const (
	EventSnapshot   EventKind = iota + 1 // the state of some locks, in Locks
	EventSynced                          // the snapshot is complete
	EventMissed                          // the watcher fell behind: discard everything received so far; a new snapshot follows
	EventGranted                         // a lock was granted
	EventReleased                        // the holder released the lock
	EventKept                            // the holder released the lock, but it stays held until its minimum hold time (MinHold) has elapsed
	EventLost                            // the holder lost the lock: see Cause
	EventQueued                          // a caller joined the queue
	EventLeft                            // a caller left the queue without the lock
	EventDowngraded                      // an exclusive hold became a shared one
	EventResized                         // the number of permits of a counted lock changed: see Limit
	EventValue                           // a holder published another value: see Value

	// EventSettled reports that the Token of a hold has changed, while the hold continues. This happens in two cases. A
	// process that caches a lock grants it locally with increasing tokens, and reports the last one when it stops
	// caching. A restarted client that resumes a hold gets a fresh token.
	EventSettled
)

// String returns the kind's name in lower case.
func (k EventKind) String() string {
	names := [...]string{EventSnapshot: "snapshot", EventSynced: "synced", EventMissed: "missed", EventGranted: "granted",
		EventReleased: "released", EventKept: "kept", EventLost: "lost", EventQueued: "queued", EventLeft: "left",
		EventDowngraded: "downgraded", EventResized: "resized", EventValue: "value",
		EventSettled: "settled"}
	if int(k) < len(names) && names[k] != "" {
		return names[k]
	}
	return "event?"
}
