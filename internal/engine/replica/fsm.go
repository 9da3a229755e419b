package replica

import (
	"errors"
	"fmt"
	"io"
	"sync"

	dragonboat "github.com/lni/dragonboat/v4/statemachine"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// fsm drives a raft.StateMachine as the engine asks for it.
type fsm struct {
	machine     raft.StateMachine
	reporter    *reporter
	onCommitted func(numbers []uint64)          // is told what is about to be applied
	onApplied   func(numbers []uint64)          // is told what was applied
	bindIDs     func(map[uint64][16]byte) error // makes pairs count, durably

	snapshotIndex func() uint64 // index of the newest snapshot, of which the engine does not say it

	growth logGrowth

	mu       sync.Mutex // held while the machine is called, but for saves
	closed   bool
	prepared *preparedSnapshot
	saves    sync.WaitGroup
	entries  []raft.Entry // reused
	tags     []uint64     // reused
}

// preparedSnapshot is a snapshot that was begun.
type preparedSnapshot struct {
	write func(w io.Writer, stop <-chan struct{}) error
}

var _ dragonboat.IConcurrentStateMachine = (*fsm)(nil)

// Update applies entries. After close it does nothing: the replica is gone, and
// what it would have applied is in the log.
func (f *fsm) Update(entries []dragonboat.Entry) ([]dragonboat.Entry, error) {
	defer f.reportPanic("apply")
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return entries, nil
	}
	f.entries, f.tags = f.entries[:0], f.tags[:0]
	last, bytes := uint64(0), 0
	for _, e := range entries {
		last, bytes = e.Index, bytes+len(e.Cmd)
		tag, cmd := untag(e.Cmd)
		f.entries = append(f.entries, raft.Entry{Index: e.Index, Cmd: cmd})
		f.tags = append(f.tags, tag)
	}
	f.onCommitted(f.tags)
	f.machine.Apply(f.entries)
	if err := f.applyIDBindings(); err != nil {
		panic(err) // as a log that cannot be written: what comes next may count the replica
	}
	f.onApplied(f.tags)
	f.growth.add(last, bytes)
	clear(f.entries) // the engine reuses what they point to
	return entries, nil
}

// fatalPanic is deferred around the machine. A machine that panics met something
// it must not guess at, such as a command of a newer version: the replica stops
// rather than diverge. The last word is said with no lock held.
func (f *fsm) reportPanic(op string) {
	if p := recover(); p != nil {
		err := panicError(op, p)
		f.mu.Lock()
		v := f.reporter
		f.mu.Unlock()
		if v != nil {
			reportFatal(err, v)
		}
		panic(err)
	}
}

// Lookup is not used: the node looks at its own state.
func (f *fsm) Lookup(any) (any, error) { return nil, nil }

// PrepareSnapshot marks the present state. A mark that was never saved, because
// the engine failed in between, is given back first.
func (f *fsm) PrepareSnapshot() (any, error) {
	defer f.reportPanic("snapshot")
	f.mu.Lock()
	defer f.mu.Unlock()
	f.releasePreparedLocked()
	if f.closed {
		return nil, dragonboat.ErrSnapshotStopped
	}
	f.prepared = &preparedSnapshot{write: f.machine.Snapshot()}
	return f.prepared, nil
}

// releasePreparedLocked wants f.mu held.
func (f *fsm) releasePreparedLocked() {
	if f.prepared != nil {
		_ = f.prepared.write(nil, nil)
		f.prepared = nil
	}
}

// takePrepared makes the caller the one who must call the mark's function.
func (f *fsm) takePrepared(ctx any) (*preparedSnapshot, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, ok := ctx.(*preparedSnapshot)
	if !ok || m == nil || f.prepared != m || f.closed {
		return nil, false
	}
	f.prepared = nil
	f.saves.Add(1)
	return m, true
}

// SaveSnapshot writes what PrepareSnapshot marked, beside Update.
func (f *fsm) SaveSnapshot(ctx any, w io.Writer, _ dragonboat.ISnapshotFileCollection, stop <-chan struct{}) error {
	m, ok := f.takePrepared(ctx)
	if !ok {
		return dragonboat.ErrSnapshotStopped
	}
	defer f.saves.Done()
	defer f.reportPanic("write snapshot")
	if err := m.write(w, stop); err != nil {
		return f.snapshotError("write snapshot", err)
	}
	return nil
}

// RecoverFromSnapshot replaces the state. The engine stops the process over any
// error but a stop: a snapshot that cannot be read leaves no state to go on
// with.
func (f *fsm) RecoverFromSnapshot(r io.Reader, _ []dragonboat.SnapshotFile, stop <-chan struct{}) error {
	defer f.reportPanic("restore snapshot")
	f.mu.Lock()
	defer f.mu.Unlock()
	f.releasePreparedLocked()
	if f.closed {
		return dragonboat.ErrSnapshotStopped
	}
	err := f.machine.Restore(f.snapshotIndex(), r, stop)
	if err == nil {
		err = f.applyIDBindings()
	}
	if err != nil {
		return f.snapshotError("restore snapshot", err)
	}
	return nil
}

// applyIDBindings has pairs count before the engine applies what follows them, and takes over the members
// that a snapshot has: by then nobody but the storage in the pair can be counted.
func (f *fsm) applyIDBindings() error {
	bindings := f.machine.Pairs()
	if len(bindings) == 0 {
		return nil
	}
	return f.bindIDs(bindings)
}

func (f *fsm) snapshotError(op string, err error) error {
	if errors.Is(err, raft.ErrStopped) {
		return dragonboat.ErrSnapshotStopped
	}
	return fmt.Errorf("%s: %w", op, err)
}

// Close is the engine's; the replica's own is shut.
func (f *fsm) Close() error { return nil }

// shutdown returns when the machine is not called any more, and never will be.
func (f *fsm) shutdown() {
	f.mu.Lock()
	f.closed = true
	f.releasePreparedLocked()
	f.mu.Unlock()
	f.saves.Wait()
	f.mu.Lock()
	f.machine, f.reporter = nil, nil // see Replica.shutdown
	f.mu.Unlock()
}
