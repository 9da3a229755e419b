package locktype

import (
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Event is one change, or a part of the initial snapshot. The reader may keep and change
// it, except for Slots, which all readers on a node share.
type Event struct {
	Kind    EventKind
	Name    string        // the lock
	Session sessions.ID   // of the hold or wait
	Hold    uint64        // identifies the hold or wait within the session's process, as in Holder and Waiter
	Owner   string        // of that session, if it still exists
	Token   fencing.Token // of the hold
	Mode    queue.Mode    // EventGranted
	Slots   []int         // EventGranted, of a counted lock
	Limit   int           // EventResized
	Value   string        // EventGranted, EventValue: the value that the holder publishes
	Lingers bool          // EventGranted: as in Holder
	Cause   error         // EventLost, and EventLeft if the waiter did not give up by itself: ErrSessionExpired, ErrMaxHold, ErrRevoked, ErrPermits, ...
	Locks   []LockInfo    // EventSnapshot
}

// An EventKind is the kind of an Event.
type EventKind uint8

// The kinds of events.
const (
	EventSnapshot   EventKind = iota + 1 // the state of some locks, in Locks
	EventSynced                          // the snapshot is complete
	EventMissed                          // the reader was too slow: discard the snapshot, a new one follows
	EventGranted                         // a lock was granted
	EventReleased                        // its holder released it
	EventKept                            // its holder released it, and MinHold still keeps it
	EventLost                            // its holder lost it: see Cause
	EventQueued                          // a caller joined the queue
	EventLeft                            // a caller left the queue without the lock
	EventDowngraded                      // an exclusive hold became a shared one
	EventResized                         // the number of permits of a counted lock changed: Limit
	EventValue                           // a holder published another value: Value
	EventSettled                         // a hold has another Token: it lingers no more, or its process was resumed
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
