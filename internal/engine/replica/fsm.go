package replica

import (
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"
	dragonboat "github.com/lni/dragonboat/v4/statemachine"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// fsm adapts a raft.StateMachine to dragonboat's state machine interface.
type fsm struct {
	machine     raft.StateMachine
	reporter    *reporter                       // holds the logger and the user's OnFatal callback
	bindDiskIDs func(map[uint64][16]byte) error // durably records each replica ID's disk ID (the ID of its data directory)

	// onApplied is called after Apply with its result, and with the IDs by which proposers recognize their entries.
	onApplied func(proposalIDs []uint64, demand raft.Demand)

	snapshotIndex func() uint64 // index of the newest snapshot, which dragonboat does not pass in

	guard *diskGuard // nil unless the replica is disposable

	growth  logGrowth       // counts applied entries, to trigger snapshots
	catchUp *catchUpCounter // shared by the replica's groups

	mu          sync.Mutex // held during calls to machine, except while a snapshot is written
	closed      bool
	prepared    *preparedSnapshot
	saves       sync.WaitGroup // calls of SaveSnapshot in progress
	entries     []raft.Entry   // scratch buffer
	proposalIDs []uint64       // scratch buffer
}

// A preparedSnapshot is a captured state that has not been written yet.
type preparedSnapshot struct {
	write func(w io.Writer, stop <-chan struct{}) error
}

var _ dragonboat.IConcurrentStateMachine = (*fsm)(nil)

// Update applies entries. After shutdown it does nothing; the entries remain in the log. It also ignores entries
// that may never have been written.
func (f *fsm) Update(entries []dragonboat.Entry) ([]dragonboat.Entry, error) {
	defer f.reportPanic("apply")
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed || f.guard.hasDroppedWrites() {
		return entries, nil
	}
	f.entries, f.proposalIDs = f.entries[:0], f.proposalIDs[:0]
	last, bytes := uint64(0), 0
	for _, e := range entries {
		last, bytes = e.Index, bytes+len(e.Cmd)
		id, cmd := splitProposalID(e.Cmd)
		f.entries = append(f.entries, raft.Entry{Index: e.Index, Cmd: cmd})
		f.proposalIDs = append(f.proposalIDs, id)
	}
	demand := f.machine.Apply(f.entries)
	if err := f.bindNewDiskIDs(); err != nil {
		panic(err) // as fatal as a failed log write: later entries may depend on the binding
	}
	f.onApplied(f.proposalIDs, demand)
	f.growth.add(last, bytes)
	f.catchUp.advance()
	clear(f.entries) // dragonboat reuses the command buffers
	return entries, nil
}

// reportPanic is deferred around calls to the state machine. The machine panics on input that it cannot interpret, such
// as a command from a newer release, and the replica must stop rather than diverge. reportPanic passes the error to
// f.reporter with no lock held, and then panics again.
func (f *fsm) reportPanic(op string) {
	if p := recover(); p != nil {
		err := panicError(op, p)
		f.mu.Lock()
		reporter := f.reporter
		f.mu.Unlock()
		if reporter != nil {
			reportFatal(err, reporter)
		}
		panic(err)
	}
}

// Lookup is unused, because the node reads its state directly.
func (f *fsm) Lookup(any) (any, error) { return nil, nil }

// PrepareSnapshot captures the current state. It first releases any earlier prepared snapshot that dragonboat failed to
// save.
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

// releasePreparedLocked releases the prepared snapshot, if any, without writing it. The caller must hold f.mu.
func (f *fsm) releasePreparedLocked() {
	if f.prepared != nil {
		_ = f.prepared.write(nil /* w */, nil /* stop */) // a nil writer only releases the captured state
		f.prepared = nil
	}
}

// takePrepared takes ownership of ctx, a result of PrepareSnapshot. It reports false if that snapshot has been
// released. On success the caller must call its write function and then f.saves.Done.
func (f *fsm) takePrepared(ctx any) (*preparedSnapshot, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	snapshot, ok := ctx.(*preparedSnapshot)
	if !ok || snapshot == nil || f.prepared != snapshot || f.closed {
		return nil, false
	}
	f.prepared = nil
	f.saves.Add(1)
	return snapshot, true
}

// SaveSnapshot writes the state that PrepareSnapshot captured. It runs concurrently with Update.
func (f *fsm) SaveSnapshot(ctx any, w io.Writer, _ dragonboat.ISnapshotFileCollection, stop <-chan struct{}) error {
	snapshot, ok := f.takePrepared(ctx)
	if !ok {
		return dragonboat.ErrSnapshotStopped
	}
	defer f.saves.Done()
	defer f.reportPanic("write snapshot")
	if err := snapshot.write(w, stop); err != nil {
		return f.snapshotError("write snapshot", err)
	}
	return nil
}

// RecoverFromSnapshot replaces the state. Dragonboat stops the process on any error but ErrSnapshotStopped, since an
// unreadable snapshot leaves no state to continue from.
func (f *fsm) RecoverFromSnapshot(r io.Reader, _ []dragonboat.SnapshotFile, stop <-chan struct{}) error {
	defer f.reportPanic("restore snapshot")
	f.mu.Lock()
	defer f.mu.Unlock()
	f.releasePreparedLocked()
	if f.closed {
		return dragonboat.ErrSnapshotStopped
	}
	err := f.machine.Restore(f.snapshotIndex(), countedReader{r, f.catchUp}, stop)
	if err == nil {
		err = f.bindNewDiskIDs()
	}
	if err != nil && f.guard.hasFailed() { // the machine need not wrap the reader's error
		return f.guard.abortRecovery()
	}
	if err != nil {
		return f.snapshotError("restore snapshot", err)
	}
	return nil
}

// bindNewDiskIDs passes the bindings that the state machine has just learned to bindDiskIDs. It must run before
// dragonboat applies later entries or adopts a snapshot's membership, so that only the data directory bound to a
// replica ID can act as that member.
func (f *fsm) bindNewDiskIDs() error {
	bindings := f.machine.TakeIDBindings()
	if len(bindings) == 0 {
		return nil
	}
	return f.bindDiskIDs(bindings)
}

func (f *fsm) snapshotError(op string, err error) error {
	if errors.Is(err, raft.ErrSnapshotCanceled) {
		return dragonboat.ErrSnapshotStopped
	}
	return fmt.Errorf("%s: %w", op, err)
}

// Close is called by dragonboat and does nothing. The replica calls shutdown instead.
func (f *fsm) Close() error { return nil }

// shutdown waits for calls to the state machine to finish, and prevents further calls.
func (f *fsm) shutdown() {
	f.mu.Lock()
	f.closed = true
	f.releasePreparedLocked()
	f.mu.Unlock()
	f.saves.Wait()
	f.mu.Lock()
	f.machine, f.reporter = nil, nil // frees their memory, since dragonboat's global metrics may keep f reachable
	f.mu.Unlock()
}

// PayloadOf returns the proposed command in e, or nil for dragonboat's internal entries. It strips the proposal ID by
// which the proposer recognized its entry.
func PayloadOf(e raftpb.Entry) ([]byte, error) {
	switch {
	case e.Type == raftpb.ConfigChangeEntry || e.Type == raftpb.MetadataEntry || len(e.Cmd) == 0:
		return nil, nil
	case e.Type == raftpb.EncodedEntry && e.Cmd[0] != plainEncoding: // the header byte has version, compression and session bits, all 0 here
		return nil, fmt.Errorf("entry %d has an unknown encoding, %#x", e.Index, e.Cmd[0])
	case e.Type == raftpb.EncodedEntry:
		e.Cmd = e.Cmd[encodingHeaderLen:]
	}
	_, cmd := splitProposalID(e.Cmd)
	return cmd, nil
}
