package machine

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A Machine is the state machine of one Raft group, as driven by the Raft engine. It guards a lockfsm.FSM with a mutex
// and passes its effects (the results of each entry, such as grants) to a listener. Only the Machine accesses the FSM
// directly; all other code uses the methods below.
type Machine struct {
	// onEffects is called with the effects of each entry, and onRestore after a snapshot has replaced the state. Both
	// are called with mu held and must not block.
	onEffects func(effects []lockfsm.Effect)
	onRestore func()

	mu          sync.RWMutex
	fsm         *lockfsm.FSM
	applied     uint64      // index of the last entry applied
	saved       time.Time   // when a snapshot was last written or loaded
	holderCache holderLists // the error for a rejected request lists the lock's holders, which are cached here
	callers     recentCallers

	stopwatch *stopwatch // nil until ApplyTimes is first called
}

var _ raft.StateMachine = (*Machine)(nil)

// New returns an empty Machine that supports feature levels (versions of the log and snapshot format) up to maxLevel.
func New(maxLevel byte) *Machine { return newMachine(lockfsm.New(maxLevel)) }

func newMachine(fsm *lockfsm.FSM) *Machine {
	return &Machine{fsm: fsm, onEffects: func([]lockfsm.Effect) {}, onRestore: func() {}}
}

// OnApply registers f to receive the effects of each entry. Call it before the first entry is applied.
func (m *Machine) OnApply(f func(effects []lockfsm.Effect)) { m.onEffects = f }

// OnRestore registers f to be called whenever a snapshot or a client snapshot has replaced the state. Call it before
// the first snapshot is loaded.
func (m *Machine) OnRestore(f func()) { m.onRestore = f }

// Apply implements raft.StateMachine.
func (m *Machine) Apply(entries []raft.Entry) raft.Demand {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.stopwatch.stop(m.stopwatch.start())
	for _, e := range entries {
		m.applied = e.Index
		m.fsm.ApplyAll(e.Cmd, m.dispatch)
	}
	return raft.Demand{IsContended: m.fsm.TakeContention(), HasNewCaller: m.callers.endRound()}
}

// ApplyDecoded is like Apply for an entry that was never encoded, because it was proposed in this process and the
// Machine runs without Raft.
func (m *Machine) ApplyDecoded(index uint64, e *wire.Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.stopwatch.stop(m.stopwatch.start())
	m.applied = index
	if effects := m.fsm.ApplyDecoded(e); len(effects) > 0 {
		m.dispatch(effects)
	}
}

// dispatch passes the effects of an entry to the listener. It updates the holder lists first, because the listener may
// call RejectionLocked.
func (m *Machine) dispatch(effects []lockfsm.Effect) {
	if m.holderCache.byName != nil {
		m.holderCache.applyEffects(m.fsm.View(), effects)
	}
	m.callers.observe(effects)
	m.onEffects(effects)
}

// TakeIDBindings implements raft.StateMachine. The log permanently binds each replica ID to a disk ID, the random
// identifier of the replica's data directory. TakeIDBindings returns the disk bindings added since the last call.
//
// It needs no lock, since only Apply and Restore add bindings. Each wait for the lock can last a pass of the run queue.
func (m *Machine) TakeIDBindings() map[uint64][16]byte {
	var diskIDs map[uint64][16]byte // nil for most entries
	for _, p := range m.fsm.TakeDiskBindings() {
		if diskIDs == nil {
			diskIDs = make(map[uint64][16]byte)
		}
		diskIDs[p.Replica] = p.DiskID
	}
	return diskIDs
}

// Snapshot captures the state and returns a function that writes it. The function holds m.mu for one page of the lock
// table at a time, so entries can be applied concurrently. With a nil writer it only discards the capture.
func (m *Machine) Snapshot() func(io.Writer, <-chan struct{}) error {
	_, write := m.Capture()
	return func(w io.Writer, stop <-chan struct{}) error {
		err := write(w, stop)
		if err == nil && w != nil {
			m.Update(func() { m.saved = time.Now() })
		}
		return err
	}
}

// Capture is like Snapshot, but does not count as the replica's own snapshot. It also returns the index of the last entry
// in the captured state.
func (m *Machine) Capture() (applied uint64, write func(io.Writer, <-chan struct{}) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.HaltedLocked() != nil {
		// The state of a halted replica differs from that of the others and must not be persisted.
		return m.applied, func(io.Writer, <-chan struct{}) error { return raft.ErrSnapshotCanceled }
	}
	head, c := m.fsm.BeginSnapshot()
	version := m.fsm.View().FeatureLevel() // a replica that loads the snapshot takes its feature level from this
	return m.applied, func(w io.Writer, stop <-chan struct{}) error {
		defer m.Update(c.Close)
		if w == nil {
			return nil
		}
		return m.write(wire.NewSnapshotWriter(w, version), head, c, stop)
	}
}

func (m *Machine) write(w *wire.SnapshotWriter, head []byte, c *lockfsm.Capture, stop <-chan struct{}) error {
	if _, err := w.Write(head); err != nil {
		return err
	}
	var page []byte
	y := newYielder()
	for i := range lockfsm.Pages {
		if proc.IsClosed(stop) {
			return raft.ErrSnapshotCanceled
		}
		m.mu.Lock()
		page = c.AppendPage(page[:0], i)
		m.mu.Unlock()
		// A goroutine that waited for the lock to apply an entry is runnable now. Yield to it, or this goroutine would
		// run for its whole time slice.
		y.yield()
		if len(page) == 0 {
			continue
		}
		if _, err := w.Write(page); err != nil {
			return err
		}
	}
	return w.Close()
}

// Restore replaces the state with a snapshot. If the snapshot itself is at fault, the error matches errs.ErrFormat.
func (m *Machine) Restore(index uint64, r io.Reader, stop <-chan struct{}) error {
	_, maxLevel := m.fsm.HaltLevelAndMaxLevel()
	fsm, err := lockfsm.Restore(stoppableReader{r, stop}, maxLevel)
	m.mu.Lock()
	defer m.mu.Unlock()
	var newer *wire.VersionError
	switch {
	case errors.As(err, &newer):
		// Halt, as for an unsupported entry. Returning an error would make the engine stop the process. The engine
		// keeps the snapshot, so the replica can continue from it after an upgrade.
		m.onEffects(m.fsm.Halt(newer.Version))
		return nil
	case errors.Is(err, wire.ErrMalformed):
		return fmt.Errorf("%w: %w", errs.ErrFormat, err)
	case err != nil:
		return err
	}
	fsm.SetWatched(m.fsm.IsWatched())
	m.fsm, m.applied, m.saved, m.holderCache = fsm, index, time.Now(), holderLists{}
	m.onRestore()
	return nil
}

// Halted returns the reason why the state machine stopped permanently, or nil.
func (m *Machine) Halted() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.HaltedLocked()
}

// HaltedLocked is like Halted. The caller must hold m.mu.
func (m *Machine) HaltedLocked() error {
	if haltLevel, maxLevel := m.fsm.HaltLevelAndMaxLevel(); haltLevel != 0 {
		return errUnsupportedLevel(haltLevel, maxLevel)
	}
	return nil
}

// View calls f with the state under the read lock. f must not block, and must not retain any part of the state.
func (m *Machine) View(f func(state lockfsm.View)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	f(m.fsm.View())
}

// Update calls f with the write lock held.
func (m *Machine) Update(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// ViewLocked returns a view of the state. The caller must hold m.mu, as the effect listener does.
func (m *Machine) ViewLocked() lockfsm.View { return m.fsm.View() }

// WatchedLocked reports whether the effects for watchers are enabled. The caller must hold m.mu.
func (m *Machine) WatchedLocked() bool { return m.fsm.IsWatched() }

// SetWatched enables or disables the effects that only watchers need, according to the result of hasWatchers, which
// runs with m.mu held. If another lock guards the data that hasWatchers reads, it must be taken before m.mu.
func (m *Machine) SetWatched(hasWatchers func() bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fsm.SetWatched(hasWatchers())
}

// ProgressLocked returns the index of the last entry applied, and when a snapshot was last written or loaded. The
// caller must hold m.mu.
func (m *Machine) ProgressLocked() (applied uint64, saved time.Time) { return m.applied, m.saved }

// Track starts recording the lock names with the given prefix that come into use.
func (m *Machine) Track(prefix string) *lockfsm.Tracker {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.fsm.Track(prefix)
}

// Drain returns the names that t has recorded since the last call, and the number of locks in use. It returns false if
// t has missed names.
func (m *Machine) Drain(t *lockfsm.Tracker) (names []string, locks int, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	names, ok = m.fsm.Drain(t)
	return names, m.fsm.View().Locks(), ok
}

// Untrack stops a tracker.
func (m *Machine) Untrack(t *lockfsm.Tracker) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fsm.Untrack(t)
}

// InitSlotLocked prepares the state of a slot (a shard of the in-memory fast tier) for a new owner. All later fencing
// tokens are larger than floor. The caller must hold m.mu.
func (m *Machine) InitSlotLocked(slot int, floor fencing.Token) { m.fsm.InitSlot(slot, floor) }

// A stoppableReader is a reader that fails with raft.ErrSnapshotCanceled once stop is closed.
type stoppableReader struct {
	r    io.Reader
	stop <-chan struct{}
}

func (s stoppableReader) Read(p []byte) (int, error) {
	if proc.IsClosed(s.stop) {
		return 0, raft.ErrSnapshotCanceled
	}
	return s.r.Read(p)
}
