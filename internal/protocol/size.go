package protocol

import (
	"iter"

	"github.com/quorumlock/quorumlock/locktype"
)

// ChunkSize bounds the approximate size in bytes of the locks in one response to a client, and in one snapshot event of
// a watch. A larger lock is sent on its own. Even if JSON escaping expands every byte to six, a full window of
// responses (StreamWindow) stays well below the limit on a client's send queue in package server.
const ChunkSize = 512 << 10

// fixedFieldsSize is the approximate JSON size of the fixed fields of a Holder, a Waiter or an Event.
const fixedFieldsSize = 400

// lockSize returns the approximate encoded size of a lock in bytes.
func lockSize(l *locktype.LockInfo) int {
	size := fixedFieldsSize/2 + len(l.Name)
	add := func(owner, value string, names []string) {
		size += fixedFieldsSize + len(owner) + len(value)
		for _, name := range names {
			size += len(name)
		}
	}
	for i := range l.Holders {
		h := &l.Holders[i]
		add(h.Owner, h.Value, h.Names)
		permitIndexes := h.Slots // of a semaphore
		size += len(permitIndexes)
	}
	for i := range l.Waiters {
		w := &l.Waiters[i]
		add(w.Owner, w.Value, w.Names)
	}
	return size
}

// EventSize returns the approximate encoded size of an event in bytes.
func EventSize(e *locktype.Event) int {
	permitIndexes := e.Slots
	size := fixedFieldsSize + len(e.Name) + len(e.Owner) + len(e.Value) + len(permitIndexes)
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
			n := lockSize(&locks[i])
			if size += n; size > ChunkSize && i > first {
				if !yield(locks[first:i:i]) {
					return
				}
				first, size = i, n
			}
		}
		if first < len(locks) {
			yield(locks[first:])
		}
	}
}

// MaxHoldersReported is the maximum number of holders reported to a client that fails to acquire a lock.
const MaxHoldersReported = 16
