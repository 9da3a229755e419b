package backup

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// sealedBackup returns a backup of one group whose snapshot has any content, under correct checksums.
func sealedBackup(t testing.TB, level byte, content []byte) []byte {
	var file bytes.Buffer
	out := wire.NewBackupWriter(&file, wire.BackupHead{Cluster: "fuzz", At: 1_700_000_000_000, Groups: 1})
	out.Group(wire.BackupGroup{Index: 7, Term: 2})
	snapshot := wire.NewSnapshotWriter(out, level)
	_, err := snapshot.Write(content)
	require.NoError(t, errors.Join(err, snapshot.Close(), out.Close()))
	return file.Bytes()
}

// goldenContents returns what the golden snapshots have inside their blocks, by feature level.
func goldenContents(t testing.TB) map[byte][]byte {
	paths, err := filepath.Glob("../../state/wire/testdata/snapshot.v*.hex")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	contents := make(map[byte][]byte)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		raw, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
		require.NoError(t, err)
		level := raw[0]
		for blocks := raw[1:]; len(blocks) > 0; { // each has a length and a checksum in front
			end := 8 + binary.BigEndian.Uint32(blocks)
			contents[level], blocks = append(contents[level], blocks[8:end]...), blocks[end:]
		}
	}
	return contents
}

// A backup is refused as damaged or too new, or all of it can be restored. With seal, the input is the content of a
// snapshot, so that the fuzzer gets past the checksums.
func FuzzBackupFile(f *testing.F) {
	for level, content := range goldenContents(f) {
		file := sealedBackup(f, level, content)
		_, err := Inspect(bytes.NewReader(file))
		require.NoError(f, err)
		f.Add(content, level, true)
		f.Add(content[:len(content)/2], level, true)
		f.Add(file, level, false)
	}
	path := filepath.Join(f.TempDir(), "backup")
	f.Fuzz(func(t *testing.T, file []byte, level byte, seal bool) {
		if seal {
			file = sealedBackup(t, level, file)
		}
		info, inspected := Inspect(bytes.NewReader(file))
		require.NoError(t, os.WriteFile(path, file, 0o600))
		r, err := Read(path, 1)
		if err != nil {
			require.NotEqual(t, errors.Is(err, errs.ErrBackup), errors.Is(err, errs.ErrFormat), "%v matches neither or both", err)
			return
		}
		require.NoError(t, inspected)
		require.Equal(t, info, r.info)
		rules := lockfsm.New(wire.Version)
		for i := range r.numParts() {
			part := r.part(i, time.UnixMilli(1_800_000_000_000))
			rules.Apply(wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Restore, Extras: &wire.Extras{Part: part}}}}))
		}
		state := rules.View()
		require.Equal(t, wire.Origin{Checksum: info.Sum, PartsDone: r.numParts(), PartsTotal: r.numParts()}, state.Origin(), "the restore would never end")
		require.Greater(t, state.Token(), info.Groups[0].Token)
		for _, tick := range r.ticks {
			require.GreaterOrEqual(t, state.Job(tick.Job).Tick, tick.Tick)
		}
	})
}
