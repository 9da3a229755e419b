package replica

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// readOnlyFS denies new directories in the one whose path ends with dir. File modes would not stop a test that runs as root.
type readOnlyFS struct {
	vfs.FS
	dir string
}

func (r readOnlyFS) MkdirAll(name string, perm os.FileMode) error {
	if strings.HasSuffix(filepath.Dir(name), r.dir) {
		return &fs.PathError{Op: "mkdir", Path: name, Err: fs.ErrPermission}
	}
	return r.FS.MkdirAll(name, perm)
}

func TestSnapshotsAreNotWritable(t *testing.T) { synctest.Test(t, testSnapshotsAreNotWritable) }

func testSnapshotsAreNotWritable(t *testing.T) {
	c := newSimulatedReplicas(t, 1, func(o *Config) { o.Groups = 2 })
	c.open(1)
	c.propose(c.leader(), "x")
	c.snapshot(1, 0)
	c.close(1)
	newest := filepath.Dir(takeImage(t, c.options[1].Dir).paths(".gbsnap")[0])
	for _, dir := range []string{newest, filepath.Dir(newest), "snapshot-2-1"} {
		useEngineFS(t, readOnlyFS{vfs.Default, dir})
		_, err := c.tryOpen(1)
		require.ErrorIs(t, err, errs.ErrDirectory, dir)
		require.ErrorIs(t, err, fs.ErrPermission, dir)
		require.ErrorContains(t, err, dir+" is not writable")
	}
	require.Empty(t, takeImage(t, c.options[1].Dir).paths(".generating"))
}
