package datadir

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/harm"
)

func someCache() string { return "cache" }
func noCache() string   { return "" }

// startOnce makes the writes of a replica that starts in path, meets a peer and stops.
func startOnce(path string, cacheID func() string) error {
	d, err := Open(Config{Dir: path, Cluster: "c", ReplicaID: 1, Join: true})
	if err != nil {
		return err
	}
	defer d.Release()
	if err := d.CheckEngine(vfs.Default, vfs.Default); err != nil {
		return err
	}
	logCacheID := d.AllowBuffering(cacheID)
	store, err := d.Boot()
	if err != nil {
		return err
	}
	log, err := raftlog.Open(vfs.Default, filepath.Join(d.hostDir(), raftlog.Directory), raftlog.Factory{CacheID: logCacheID})
	if err != nil {
		return err
	}
	if err := log.Close(); err != nil {
		return err
	}
	if err := d.MarkBootstrapped(); err != nil {
		return err
	}
	if err := d.MarkBootPublished(context.Background()); err != nil {
		return err
	}
	_, err = store.Bind(1, map[uint64]peer.DiskID{store.NextID(1): {1}})
	return err
}

func TestOnlyADirectoryWithABufferedLogSkipsItsFsyncs(t *testing.T) {
	const isChild = "QUORUMLOCK_TEST_WITHOUT_FSYNC"
	if os.Getenv(isChild) == "" { // FailFsync cannot be undone
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), isChild+"=1")
		output, err := child.CombinedOutput()
		require.NoError(t, err, "%s", output)
		return
	}
	synced, buffered := t.TempDir(), t.TempDir()
	require.NoError(t, startOnce(synced, noCache))
	require.NoError(t, harm.FailFsync())

	require.NoError(t, startOnce(buffered, someCache), "the first start")
	require.NoError(t, startOnce(buffered, someCache), "a restart")
	require.ErrorIs(t, startOnce(t.TempDir(), noCache), syscall.EIO, "a new directory without a cache ID")

	// A synced log opens under any cache ID, so nothing would show that a rename was undone.
	manifest := filepath.Join(synced, manifestName)
	before, err := os.ReadFile(manifest)
	require.NoError(t, err)
	require.ErrorIs(t, startOnce(synced, someCache), syscall.EIO)
	after, err := os.ReadFile(manifest)
	require.NoError(t, err)
	require.Equal(t, string(before), string(after), "the manifest was replaced without an fsync")
}

func TestBufferedFileThatLostItsContentsIsRejected(t *testing.T) {
	losses := map[string]func([]byte) []byte{
		"zeroes": func(contents []byte) []byte { return make([]byte, len(contents)) },
		"empty":  func([]byte) []byte { return nil },
	}
	for _, name := range []string{manifestName, peerStoreName, bootHistoryName, filepath.Join(dragonboatDirName, logStampName)} {
		for loss, lose := range losses {
			path := t.TempDir()
			require.NoError(t, startOnce(path, someCache))
			file := filepath.Join(path, name)
			contents, err := os.ReadFile(file)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(file, lose(contents), 0o600))
			require.ErrorIs(t, startOnce(path, someCache), errs.ErrDirectory, "%s: %s", name, loss)
		}
	}
}

func TestRenameThatMayBeUndoneDuringTheFirstStartIsNoticed(t *testing.T) {
	path, calls := t.TempDir(), 0
	changesAtOnce := func() string {
		calls++
		if calls == 1 {
			return "before an error of the file system"
		}
		return "after it"
	}
	require.NoError(t, startOnce(path, changesAtOnce))
	require.ErrorContains(t, startOnce(path, changesAtOnce), "may have lost records")
}
