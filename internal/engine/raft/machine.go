package raft

import "io"

// A StateMachine receives the committed entries of one Raft group from an Engine. Its methods never run
// concurrently with each other. The function returned by Snapshot runs in its own goroutine, concurrently with Apply.
type StateMachine interface {
	// Apply applies entries in log order. It must not retain or modify their data. It never fails: a malformed command
	// is rejected in the same way on every replica.
	//
	// The Engine may use the result only to decide when it replicates the next proposals.
	Apply(entries []Entry) Demand

	// TakeIDBindings returns the bindings of replica ID to disk ID that were applied since the last call. After Restore
	// it returns all bindings. A disk ID is the random identifier of a data directory.
	TakeIDBindings() map[uint64][16]byte

	// Snapshot captures the current state in constant time and returns a function that writes it. The Engine calls each
	// such function exactly once. The function returns ErrSnapshotCanceled once stop is closed. With a nil writer, it only
	// releases the captured state.
	Snapshot() func(w io.Writer, stop <-chan struct{}) error

	// Restore replaces the whole state with the snapshot in r, which covers the entries up to index. On error the state
	// is unchanged.
	Restore(index uint64, r io.Reader, stop <-chan struct{}) error
}

// An Entry is a committed entry of the log.
type Entry struct {
	Index uint64 // position in the log
	Cmd   []byte // the bytes passed to Log.Propose
}

// A Demand says what applied entries show of the callers. It is not part of the state.
type Demand struct {
	// IsContended is set if the entries made a request wait for a lock, or released a lock that had a waiter.
	IsContended bool
	// HasNewCaller is set if an entry came from a process that the last few rounds have not woken.
	HasNewCaller bool
}
