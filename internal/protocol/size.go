package protocol

import (
	"iter"

	"github.com/quorumlock/quorumlock/locktype"
)

// ChunkSize bounds the approximate size of the locks in one answer to a client, and in one EventSnapshot. A
// lock that is larger goes alone. JSON may take six bytes for one, and StreamWindow such answers still stay
// well below the maxWaiting of package server.
const ChunkSize = 512 << 10

// claimSize is about what the fixed fields of a Holder, a Waiter or an Event take in JSON.
const claimSize = 400

// lockSize returns about how many bytes a lock takes in a message.
func lockSize(l *locktype.LockInfo) int {
	size := claimSize/2 + len(l.Name)
	add := func(owner, value string, names []string) {
		size += claimSize + len(owner) + len(value)
		for _, name := range names {
			size += len(name)
		}
	}
	for i := range l.Holders {
		h := &l.Holders[i]
		add(h.Owner, h.Value, h.Names)
		size += len(h.Slots)
	}
	for i := range l.Waiters {
		w := &l.Waiters[i]
		add(w.Owner, w.Value, w.Names)
	}
	return size
}

// EventSize is lockSize for an event.
func EventSize(e *locktype.Event) int {
	size := claimSize + len(e.Name) + len(e.Owner) + len(e.Value) + len(e.Slots)
	for i := range e.Locks {
		size += lockSize(&e.Locks[i])
	}
	return size
}

// Chunks splits locks into parts of at most ChunkSize.
func Chunks(locks []locktype.LockInfo) iter.Seq[[]locktype.LockInfo] {
	return func(yield func([]locktype.LockInfo) bool) {
		first, size := 0, 0
		for i := range locks {
			own := lockSize(&locks[i])
			if size += own; size > ChunkSize && i > first {
				if !yield(locks[first:i:i]) {
					return
				}
				first, size = i, own
			}
		}
		if first < len(locks) {
			yield(locks[first:])
		}
	}
}

// MaxHoldersReported is how many holders of a lock are reported to a client that does not get it.
const MaxHoldersReported = 16
