package peer

import (
	"context"
	"errors"
	"time"
)

// This file keeps the readers of a Store from waiting for its disk. See docs/design/storage.md for the argument.

// A saveFunc makes the next state of a Store durable. It is called with Store.mu held, and releases that mutex during
// the write. Its caller puts the state into the Store afterward, so readers see the former state until then.
type saveFunc func(records map[uint64]peerState, removed map[uint64]bool, bindings map[uint64]DiskID) error

// errMustWrite ends the first run of a change; see Store.transact.
var errMustWrite = errors.New("peer: the change needs a write")

// transact runs change with s.mu held. Most handshakes bring no news, and must not wait behind a write that hangs. So
// in a first run, save only returns errMustWrite. If change returns that error, transact waits for earlier writes, and
// runs change again on the state that they have left. ctx limits that wait, but not the write itself.
func (s *Store) transact(ctx context.Context, change func(save saveFunc) error) error {
	run := func(save saveFunc) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		return change(save)
	}
	err := run(func(map[uint64]peerState, map[uint64]bool, map[uint64]DiskID) error { return errMustWrite })
	if !errors.Is(err, errMustWrite) {
		return err
	}
	if err := s.writeMu.LockContext(ctx); err != nil {
		return err
	}
	defer s.writeMu.Unlock()
	return run(func(records map[uint64]peerState, removed map[uint64]bool, bindings map[uint64]DiskID) error {
		s.mu.Unlock()
		defer s.mu.Lock()
		return s.save(records, removed, bindings)
	})
}

// PendingWrite returns how long the current write has been in progress, or 0 if there is none. It never blocks.
func (s *Store) PendingWrite() time.Duration { return s.writeMu.HeldFor() }
