package raft

import "io"

// A StateMachine is what an engine drives. Apply, Snapshot and Restore never
// run at the same time as each other; the function that Snapshot returned does
// run at the same time as Apply, in a goroutine of its own.
type StateMachine interface {
	// Apply applies entries in log order. It does not keep or change what they point to. It
	// never fails: what is malformed is a refusal that is the same everywhere.
	Apply(entries []Entry)

	// Pairs returns the storages to which the log has bound replica ids since the last
	// call, and all of them once the state was restored.
	Pairs() map[uint64][16]byte

	// Snapshot marks the present state in constant time and returns the
	// function that writes it, which gives up with ErrStopped once stop closes.
	// The function is called exactly once; with a nil writer it only gives
	// back what the mark holds.
	Snapshot() func(w io.Writer, stop <-chan struct{}) error

	// Restore replaces the whole state by the one read from r, which the entries up
	// to index have made. On error the state is as it was.
	Restore(index uint64, r io.Reader, stop <-chan struct{}) error
}

// An Entry is a committed entry of the log.
type Entry struct {
	Index uint64
	Cmd   []byte
}
