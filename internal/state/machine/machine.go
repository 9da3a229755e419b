package machine

import (
	"bytes"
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

// A Machine is the state machine of a group as the engine drives it: the rules, a lock around
// them, and the way their effects take to its listener. It alone reaches into the rules: everything
// else is shown the state by the methods below.
type Machine struct {
	// onEffects is called with every entry's effects, and restored after the state
	// was replaced by a snapshot's, both with mu held: they must not block.
	onEffects func(effects []lockfsm.Effect)
	restored  func()

	mu      sync.RWMutex
	rules   *lockfsm.FSM
	applied uint64    // index of the last entry applied
	saved   time.Time // when a snapshot was last written or loaded
	lists   holderLists

	stopwatch *stopwatch // nil while nobody has asked for stats
}

var _ raft.StateMachine = (*Machine)(nil)

// New returns the empty state of a version that speaks up to a feature level.
func New(speaks byte) *Machine {
	return &Machine{rules: lockfsm.New(speaks), onEffects: func([]lockfsm.Effect) {}, restored: func() {}}
}

// OnApply has f called with the effects of every entry. It is called before the first entry.
func (m *Machine) OnApply(f func(effects []lockfsm.Effect)) { m.onEffects = f }

// OnRestore has f called whenever a snapshot or an excerpt has replaced the state. It is called before the first of them.
func (m *Machine) OnRestore(f func()) { m.restored = f }

// Apply implements raft.StateMachine.
func (m *Machine) Apply(entries []raft.Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.stopwatch.end(m.stopwatch.begin())
	for _, e := range entries {
		m.applied = e.Index
		m.rules.ApplyAll(e.Cmd, m.tell)
	}
}

// ApplyDecoded is Apply for an entry that a client in this process has not encoded.
func (m *Machine) ApplyDecoded(index uint64, e *wire.Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.stopwatch.end(m.stopwatch.begin())
	m.applied = index
	if effects := m.rules.ApplyDecoded(e); len(effects) > 0 {
		m.tell(effects)
	}
}

// tell passes on the effects of an entry. The lists follow first, since the listener may ask for a refusal.
func (m *Machine) tell(effects []lockfsm.Effect) {
	if m.lists.byName != nil {
		m.lists.follow(m.rules.View(), effects)
	}
	m.onEffects(effects)
}

// Pairs implements raft.StateMachine.
func (m *Machine) Pairs() map[uint64][16]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	var pairs map[uint64][16]byte // of most entries there are none
	for _, p := range m.rules.TakePairs() {
		if pairs == nil {
			pairs = make(map[uint64][16]byte)
		}
		pairs[p.Replica] = p.Storage
	}
	return pairs
}

// Snapshot marks the state. Writing it then takes the lock a page at a time, so the
// log goes on meanwhile.
func (m *Machine) Snapshot() func(io.Writer, <-chan struct{}) error {
	_, write := m.Mark()
	return func(w io.Writer, stop <-chan struct{}) error {
		err := write(w, stop)
		if err == nil && w != nil {
			m.Update(func() { m.saved = time.Now() })
		}
		return err
	}
}

// Mark is Snapshot, and tells after which entry the state was marked.
func (m *Machine) Mark() (applied uint64, write func(io.Writer, <-chan struct{}) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.HaltedLocked() != nil {
		// What this replica has is not what the others have: it must not be kept.
		return m.applied, func(io.Writer, <-chan struct{}) error { return raft.ErrStopped }
	}
	head, c := m.rules.Mark()
	level := m.rules.View().Level()
	return m.applied, func(w io.Writer, stop <-chan struct{}) error {
		defer func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			c.Drop()
		}()
		if w == nil {
			return nil
		}
		return m.write(wire.NewSnapshotWriter(w, level), head, c, stop)
	}
}

func (m *Machine) write(w *wire.SnapshotWriter, head []byte, c *lockfsm.Capture, stop <-chan struct{}) error {
	if _, err := w.Write(head); err != nil {
		return err
	}
	var page []byte
	others := newYielder()
	for i := range lockfsm.Pages {
		if proc.IsClosed(stop) {
			return raft.ErrStopped
		}
		m.mu.Lock()
		page = c.Take(page[:0], i)
		m.mu.Unlock()
		// An entry that waited for the lock is runnable now, behind this goroutine,
		// which would otherwise go on for its whole time slice.
		others.yield()
		if len(page) == 0 {
			continue
		}
		if _, err := w.Write(page); err != nil {
			return err
		}
	}
	return w.Close()
}

// Restore replaces the state by that of a snapshot. Its errors match ErrFormat when it is the
// snapshot that is at fault.
func (m *Machine) Restore(index uint64, r io.Reader, stop <-chan struct{}) error {
	_, speaks := m.rules.HaltedAt()
	rules, err := lockfsm.Restore(untilStopped{r, stop}, speaks)
	m.mu.Lock()
	defer m.mu.Unlock()
	var newer *wire.VersionError
	switch {
	case errors.As(err, &newer):
		// As for an entry that is not known. The engine would stop the process over an
		// error; and it has the snapshot, from which an upgraded replica goes on.
		m.onEffects(m.rules.Outgrown(newer.Version))
		return nil
	case errors.Is(err, wire.ErrMalformed):
		return fmt.Errorf("%w: %w", errs.ErrFormat, err)
	case err != nil:
		return err
	}
	rules.SetWatched(m.rules.IsWatched())
	m.rules, m.applied, m.saved, m.lists = rules, index, time.Now(), holderLists{}
	m.restored()
	return nil
}

// InstallExcerpt has this process settle what is under way from an excerpt of the state that a replica has. Nothing of it is
// kept but the feature level: a client has no state of its own.
func (m *Machine) InstallExcerpt(excerpt []byte) error {
	_, speaks := m.rules.HaltedAt()
	rules, err := lockfsm.RestoreExcerpt(bytes.NewReader(excerpt), speaks)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rules = rules
	m.restored()
	m.rules = lockfsm.NewOfLevel(speaks, rules.View().Level())
	return nil
}

// Halted returns why this replica stopped for good, or nil.
func (m *Machine) Halted() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.HaltedLocked()
}

// HaltedLocked is Halted for those who hold the lock.
func (m *Machine) HaltedLocked() error {
	if version, speaks := m.rules.HaltedAt(); version != 0 {
		return errOutgrown(version, speaks)
	}
	return nil
}

// View calls f with the state. f must not block, and must keep nothing of what it is shown.
func (m *Machine) View(f func(state lockfsm.View)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	f(m.rules.View())
}

// Update calls f with the lock held, as for an entry.
func (m *Machine) Update(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// ViewLocked is View for those who hold the lock: whoever acts on effects.
func (m *Machine) ViewLocked() lockfsm.View { return m.rules.View() }

// WatchedLocked reports what SetWatched was told last.
func (m *Machine) WatchedLocked() bool { return m.rules.IsWatched() }

// SetWatched switches the effects on or off that only watchers need. mu is taken after whatever
// count guards.
func (m *Machine) SetWatched(count func() bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rules.SetWatched(count())
}

// ProgressLocked returns the index of the last entry applied, and when a snapshot was last written or loaded.
func (m *Machine) ProgressLocked() (applied uint64, saved time.Time) { return m.applied, m.saved }

// Track begins to record the names with a prefix that come into use.
func (m *Machine) Track(prefix string) *lockfsm.Tracker {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rules.Track(prefix)
}

// Drain returns what a tracker has recorded since the last call, and how many locks are in use. It reports false if
// the tracker has missed names.
func (m *Machine) Drain(t *lockfsm.Tracker) (names []string, locks int, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	names, ok = m.rules.Drain(t)
	return names, m.rules.View().Locks(), ok
}

// Untrack ends a tracker.
func (m *Machine) Untrack(t *lockfsm.Tracker) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rules.Untrack(t)
}

// ReachLocked has the table of a slot continue with the tokens of a new owner.
func (m *Machine) ReachLocked(slot int, first fencing.Token) { m.rules.Reach(slot, first) }

// untilStopped reads until it is told to stop.
type untilStopped struct {
	r    io.Reader
	stop <-chan struct{}
}

func (u untilStopped) Read(p []byte) (int, error) {
	if proc.IsClosed(u.stop) {
		return 0, raft.ErrStopped
	}
	return u.r.Read(p)
}
