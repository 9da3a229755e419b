package replica

import (
	"os"
	"path/filepath"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// logFS is the file system of the Raft log.
var logFS vfs.FS = windowsFS{vfs.Default}

// windowsFS adds the two POSIX behaviors on which the log relies: a directory can be synced, and a log file can be
// renamed while it is open.
type windowsFS struct{ vfs.FS }

// OpenDir implements vfs.FS. The default returns a directory whose Sync does nothing.
func (windowsFS) OpenDir(name string) (vfs.File, error) {
	dir, err := peer.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return dir, nil
}

// ReuseForWrite implements vfs.FS. Unlike os.OpenFile, os.Root opens files with FILE_SHARE_DELETE, which permits a
// rename.
func (w windowsFS) ReuseForWrite(from, to string) (vfs.File, error) {
	if from != to {
		if err := w.Rename(from, to); err != nil {
			return nil, err
		}
	}
	dir, err := os.OpenRoot(filepath.Dir(to))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	f, err := dir.OpenFile(filepath.Base(to), os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	return f, nil
}
