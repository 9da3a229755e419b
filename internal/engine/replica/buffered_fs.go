package replica

import (
	"path/filepath"

	"github.com/lni/vfs"
)

// snapshotSuffix ends the name of the file that has a snapshot's contents, also while it is written or received.
const snapshotSuffix = ".gbsnap"

// A bufferedFS holds dragonboat's files beside a buffered log. It skips the fsyncs of directories and of flag files, for
// which a start, a join and the engine itself would wait. See "The files beside a buffered log" in docs/design/storage.md.
type bufferedFS struct{ vfs.FS }

// Create implements vfs.FS. A snapshot is still synced, because it may be read long after a failed writeback.
func (b bufferedFS) Create(name string) (vfs.File, error) {
	f, err := b.FS.Create(name)
	if err != nil || filepath.Ext(name) == snapshotSuffix {
		return f, err
	}
	return unsyncedFile{f}, nil
}

// OpenDir implements vfs.FS.
func (b bufferedFS) OpenDir(name string) (vfs.File, error) {
	f, err := b.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return unsyncedFile{f}, nil
}

type unsyncedFile struct{ vfs.File }

func (unsyncedFile) Sync() error { return nil }
