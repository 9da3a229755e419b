package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/private"
)

// Create creates a data directory for this user alone, unless it exists. It rejects a path that another user has taken. It calls
// sync with the parent of each new directory.
func Create(dir string, sync func(dir string) error) error {
	err := private.CheckPath(dir)
	if err == nil {
		err = makePrivateDir(dir, sync)
	}
	if err == nil {
		err = private.CheckPath(dir) // the other user may have come first after all
	}
	return dirError(err)
}

// makePrivateDir is like peer.MakeDir, but only this user may enter a new dir. Its new parents stay open, since the program may
// keep other files there.
func makePrivateDir(dir string, sync func(dir string) error) error {
	dir = filepath.Clean(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(dir, 0o700) // fails unless dir is a directory
	}
	if err := peer.MakeDir(filepath.Dir(dir), sync); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return sync(filepath.Dir(dir))
}

// entryNames are all that a replica keeps in its directory, apart from temporary files.
var entryNames = []string{manifestName, lockName, peerStoreName, dragonboatDirName, rejectionName, bootHistoryName, discoveryName}

// restrict takes away the access that an earlier release, the user's mkdir or a kubelet has given to others. The entries protect
// themselves, since the directory may have to stay open. Dragonboat chooses the modes below its own directory.
func (d *Dir) restrict() {
	for _, name := range entryNames {
		private.Restrict(d.file(name))
	}
	private.RestrictIfDedicated(d.path, func(name string) bool {
		return slices.Contains(entryNames, name) || strings.HasPrefix(name, peer.TempPrefix)
	})
}

// Restrict is for a directory whose other entries are not a replica's. It makes the lock file private, and the directory too if
// isOwnEntry is true of all those entries.
func (l *DirLock) Restrict(isOwnEntry func(name string) bool) {
	private.Restrict(l.file.Name())
	private.RestrictIfDedicated(filepath.Dir(l.file.Name()), func(name string) bool { return name == lockName || isOwnEntry(name) })
}
