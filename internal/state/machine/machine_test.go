package machine

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestLimitsAreThoseOfTheFormat(t *testing.T) {
	require.Equal(t, wire.MaxTTL, limits.MaxTTL)
	require.LessOrEqual(t, limits.MaxBatchCommands, wire.MaxCommands)
}

// A state that cannot be restored: every cut and flipped bit is an error of its
// own, matches ErrFormat, and leaves the machine as it was.
func TestRestoreRefusesDamage(t *testing.T) {
	whole := lockfsmtest.SampleState().View().Bytes()
	m := New(wire.Version)
	m.onRestore = func() { t.Fatal("told of a restored state after an error") }
	m.fsm = lockfsmtest.SampleState()
	before := m.fsm
	step := 1
	if testenv.Short(t) {
		step = 7
	}
	for n := 0; n < len(whole); n += step {
		err := m.Restore(0, bytes.NewReader(whole[:n]), nil)
		require.ErrorIs(t, err, errs.ErrFormat, "first %d bytes", n)
		require.ErrorIs(t, err, wire.ErrMalformed, "first %d bytes", n)
		b := bytes.Clone(whole)
		b[n] ^= 1 << (n % 8)
		require.ErrorIs(t, m.Restore(0, bytes.NewReader(b), nil), errs.ErrFormat, "byte %d", n)
	}
	broken := errors.New("input/output error")
	err := m.Restore(0, io.MultiReader(bytes.NewReader(whole[:len(whole)/2]), iotest.ErrReader(broken)), nil)
	require.ErrorIs(t, err, broken)
	require.NotErrorIs(t, err, errs.ErrFormat, "the disk is at fault and not the snapshot")

	stopped := make(chan struct{})
	close(stopped)
	require.ErrorIs(t, m.Restore(0, bytes.NewReader(whole), stopped), raft.ErrSnapshotCanceled)
	require.Same(t, before, m.fsm)
	require.Equal(t, whole, m.fsm.View().Bytes())
}

// A snapshot of a level that is not spoken here stops this replica as an entry does,
// and not its process: the state stays as it was, and is not kept.
func TestRestoreOfANewerLevelHalts(t *testing.T) {
	newer := bytes.Clone(lockfsmtest.SampleState().View().Bytes())
	newer[0] = wire.Version + 1
	of3 := lockfsmtest.SampleState()
	of3.Apply(wire.AppendEntryWithMinVersion(3, nil, &wire.Entry{Replica: 1, Epoch: 1}))
	for snapshot, maxLevel := range map[string]byte{string(newer): wire.Version, string(of3.View().Bytes()): 2} {
		m := New(maxLevel)
		var effects []lockfsm.Effect
		m.onEffects = func(list []lockfsm.Effect) { effects = append(effects, list...) }
		m.onRestore = func() { t.Fatal("told of a restored state") }
		before := m.fsm
		require.NoError(t, m.Restore(0, strings.NewReader(snapshot), nil))
		require.Equal(t, []lockfsm.Effect{{Kind: lockfsm.Halted}}, effects)
		require.ErrorIs(t, m.Halted(), errs.ErrFormat)
		require.ErrorContains(t, m.Halted(), fmt.Sprintf("level %d, and this version supports at most %d", maxLevel+1, maxLevel))
		require.Same(t, before, m.fsm)
		require.ErrorIs(t, m.Snapshot()(nil, nil), raft.ErrSnapshotCanceled)
		m.Apply([]raft.Entry{{Index: 1, Cmd: wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}})}})
		require.Len(t, effects, 1, "it applies nothing more")
	}
}

// A replica that met a newer version's entry has not what the others have, so it
// must not keep it as a snapshot.
func TestHaltedMachineWritesNoSnapshot(t *testing.T) {
	m := New(wire.Version)
	var effects []lockfsm.Effect
	m.onEffects = func(list []lockfsm.Effect) { effects = append(effects, list...) }
	m.Apply([]raft.Entry{{Index: 1, Cmd: []byte{wire.Version + 1}}, {Index: 2, Cmd: []byte{wire.Version + 1}}})
	require.Equal(t, []lockfsm.Effect{{Kind: lockfsm.Halted}}, effects, "told once")
	require.ErrorIs(t, m.Halted(), errs.ErrFormat)
	var b bytes.Buffer
	require.ErrorIs(t, m.Snapshot()(&b, nil), raft.ErrSnapshotCanceled)
	require.Zero(t, b.Len())
}

func TestMachineSnapshot(t *testing.T) {
	m := New(wire.Version)
	m.fsm = lockfsmtest.SampleState()
	m.onEffects, m.onRestore = func([]lockfsm.Effect) {}, func() {}
	want := m.fsm.View().Bytes()

	var b bytes.Buffer
	save := m.Snapshot()
	release := wire.Entry{Replica: 1, Epoch: 1, Batch: 2, Commands: []wire.Command{{Op: wire.Release, Session: 1, RequestSeq: 1, NameHash: lockfsm.Hash("a")}, {Op: wire.Close, Session: 1}}}
	m.Apply([]raft.Entry{{Index: 1, Cmd: wire.AppendEntry(nil, &release)}})
	require.NoError(t, save(&b, nil))
	require.Equal(t, want, b.Bytes(), "the state at the mark, and not that of the moment it is written")
	require.Zero(t, m.fsm.View().SnapshotsInProgress())

	require.NotZero(t, m.saved)
	m.saved = time.Time{}

	require.NoError(t, m.Snapshot()(nil, nil))
	require.Zero(t, m.fsm.View().SnapshotsInProgress(), "what the mark holds is given back")

	stopped := make(chan struct{})
	close(stopped)
	require.ErrorIs(t, m.Snapshot()(io.Discard, stopped), raft.ErrSnapshotCanceled)
	require.Zero(t, m.fsm.View().SnapshotsInProgress())
	require.Zero(t, m.saved, "neither was written")
	require.NoError(t, m.Restore(7, &b, nil))
	require.NotZero(t, m.saved)
	require.Equal(t, want, m.fsm.View().Bytes())
	require.Equal(t, uint64(7), m.applied)

	broken := errors.New("no space left on device")
	require.ErrorIs(t, m.Snapshot()(testenv.BrokenWriter{Err: broken}, nil), broken)
	require.Zero(t, m.fsm.View().SnapshotsInProgress())
}
