package dir

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// ManifestVersion changes when the replica in dir starts, or is replaced by a copy.
func ManifestVersion(dir string) string {
	manifest, engine := datadir.Paths(dir)
	return fileVersion(manifest) + fileVersion(engine)
}

// fileVersion returns a file's inode and change time, which no copy can preserve, or "" after an error.
func fileVersion(path string) string {
	inode, changed := lstat(path)
	if changed.IsZero() {
		return ""
	}
	return fmt.Sprintf("%d/%d;", inode, changed.UnixNano())
}

// hasChangedSince reports whether anything in dir has changed after t, or cannot be read.
func hasChangedSince(dir string, t time.Time) (hasChanged bool) {
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		_, changed := lstat(path)
		hasChanged = hasChanged || changed.After(t)
		return err
	})
	return hasChanged || err != nil
}
