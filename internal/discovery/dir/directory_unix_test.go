//go:build unix

package dir

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// openSharedTemp opens a temporary directory in a parent like /tmp.
func openSharedTemp(t *testing.T) *Directory {
	parent := t.TempDir()
	require.NoError(t, os.Chmod(parent, fs.ModeSticky|0o777))
	t.Setenv("TMPDIR", parent)
	d, err := Open("")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	requireCanHostIn(t, d)
	return d
}

func requireCanHostIn(t *testing.T, d *Directory) {
	t.Helper()
	require.NoError(t, d.UseEmpty(t.Context(), func(string) error { return d.CheckReplica() }))
	_, err := datadir.Lock(d.path)
	require.ErrorContains(t, err, "is in use")
}

func TestDirectoryReturnsWithItsParent(t *testing.T) {
	d := openSharedTemp(t)
	require.NoError(t, os.RemoveAll(d.parent))
	require.ErrorIs(t, d.CheckReplica(), errs.ErrDirectory)
	requireCanHostIn(t, d)
	info, err := os.Stat(d.parent)
	require.NoError(t, err)
	require.Equal(t, fs.ModeDir|fs.ModeSticky|0o777, info.Mode())
}

func TestDirectoryReplacesItsLockFile(t *testing.T) {
	d := openSharedTemp(t)
	require.NoError(t, os.Remove(filepath.Join(d.path, "LOCK")))
	require.NoError(t, d.CheckReplica())
	_, err := datadir.Lock(d.path)
	require.ErrorContains(t, err, "is in use")
}

func TestDirectoryLeavesAloneWhatTookItsName(t *testing.T) {
	d, other := openSharedTemp(t), t.TempDir()
	old, kept := d.path, filepath.Join(other, ReplicaDirName, "kept")
	require.NoError(t, os.MkdirAll(kept, 0o700))
	require.NoError(t, os.RemoveAll(old))
	require.NoError(t, os.Symlink(other, old))
	require.ErrorIs(t, d.CheckReplica(), errs.ErrDirectory)
	require.NoError(t, d.Use(t.Context(), os.RemoveAll))
	d.RemoveUnusedReplica()
	requireCanHostIn(t, d)
	require.NotEqual(t, old, d.path)
	require.DirExists(t, kept)
	require.NoFileExists(t, filepath.Join(other, "LOCK"))
}

func TestDirectoryReplacedByAFile(t *testing.T) {
	d, err := Open(filepath.Join(t.TempDir(), "dir"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	requireCanHostIn(t, d)
	require.NoError(t, os.RemoveAll(d.path))
	require.NoError(t, os.WriteFile(d.path, nil, 0o600))
	require.ErrorIs(t, d.CheckReplica(), errs.ErrDirectory)
}

func TestRestartFindsItsTemporaryDirectory(t *testing.T) {
	killed, own := openSharedTemp(t), record.Owner{Boot: "boot", Address: reporttest.Addr(1)}
	var file RecordFile
	require.NoError(t, file.Write(killed.path, record.Record{Owner: own, Keys: []string{"key"}}))
	file.Close()
	restart := func() *Directory {
		d, err := Open("")
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, d.Close()) })
		return d
	}
	r, refusal := restart().Inherit(own)
	require.Nil(t, r, "its process still runs")
	require.Contains(t, refusal, killed.path)

	killed.unlock()
	for _, path := range []string{killed.path, filepath.Join(killed.path, RecordName)} {
		require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-5*time.Minute)))
	}
	d := restart()
	unused := d.path
	r, _ = d.Inherit(record.Owner{Boot: "boot", Address: reporttest.Addr(2)})
	require.Nil(t, r)
	r, _ = d.Inherit(own)
	require.Equal(t, []string{"key"}, r.Keys)
	require.Equal(t, killed.path, d.LockedPath())
	require.NoDirExists(t, unused)
}

func TestErasingReachesAnOrphanThatWasNotTakenOver(t *testing.T) {
	killed, own := openSharedTemp(t), record.Owner{Boot: "boot", Address: reporttest.Addr(1)}
	var former RecordFile
	require.NoError(t, former.Write(killed.path, record.Record{Owner: own, Replica: &record.Replica{ID: 1}}))
	former.Close()
	killed.unlock()

	d, err := Open("")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	d.Inherit(own)
	require.Equal(t, killed.path, d.LockedPath())
	var file RecordFile
	defer file.Close()
	require.NotNil(t, file.ReadFormer(d, own.Boot, time.Second))
	require.True(t, file.Contents().HasReplica)

	require.NoError(t, file.EraseAll(d))
	require.False(t, file.Contents().HasReplica)
	r, err := ParseRecord(killed.path)
	require.NoError(t, err)
	require.Nil(t, r)
}

func TestFileThatIsPutBackHasChanged(t *testing.T) {
	dir, hourAgo := t.TempDir(), time.Now().Add(-time.Hour)
	file := filepath.Join(dir, "segment")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	_, written := lstat(file)
	written = written.Add(20 * time.Millisecond) // the directory's may be a tick later
	require.False(t, hasChangedSince(dir, written.Add(time.Hour)))
	testenv.Eventually(t, "the change is seen", func() bool { return os.Chtimes(file, hourAgo, hourAgo) == nil && hasChangedSince(dir, written) })
}

// The kernel sets a file's change time, so this test waits for timing.MaxRecordLag.
func TestReplicaThatChangesAfterItsRecordIsRefused(t *testing.T) {
	testenv.SkipRealTime(t)
	dir := t.TempDir()
	replica := filepath.Join(dir, ReplicaDirName)
	require.NoError(t, os.Mkdir(replica, 0o700))
	own := record.Owner{Boot: "boot"}
	recorded := &record.Replica{Cluster: new(report.Cluster), Manifest: ManifestVersion(replica)}
	var file RecordFile
	defer file.Close()
	require.NoError(t, file.Write(dir, record.Record{Owner: own, Replica: recorded}))
	r, refusal := ReadRecord(dir, own)
	require.Empty(t, refusal)

	testenv.Eventually(t, "the replica is refused", func() bool {
		require.NoError(t, os.WriteFile(filepath.Join(replica, "segment"), []byte("put back"), 0o600))
		r, refusal = ReadRecord(dir, own)
		return refusal != ""
	})
	require.Contains(t, refusal, "files have changed")
	require.Nil(t, r.Replica)
}
