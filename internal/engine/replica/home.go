package replica

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/lni/vfs"
)

// A homeFS keeps what the engine writes where it was once begun. The engine has the
// hostname in the paths of all that it keeps, and no way to be given another one: with
// Options.Host there may be another hostname at each start, and paths of snapshots in the
// log have those of before. So the first element below root stands for home, whatever it is.
type homeFS struct {
	vfs.FS
	root, home string
	hostname   string // of now
}

// flagName is where the engine notes, in root, under which hostname it runs.
const flagName = "dragonboat.ds"

// settle has the engine start under the hostname of now: what else it notes there the marker
// has, and compares before the engine does.
func (h *homeFS) settle() error {
	err := os.Remove(filepath.Join(h.root, flagName))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}

// at returns where name is kept.
func (h *homeFS) at(name string) string {
	below, ok := strings.CutPrefix(filepath.Clean(name), h.root+string(filepath.Separator))
	if !ok {
		return name
	}
	first, rest, deeper := strings.Cut(below, string(filepath.Separator))
	if !deeper && first != h.hostname { // a file of the engine's own
		return name
	}
	return filepath.Join(h.root, h.home, rest)
}

// Create implements vfs.FS.
func (h *homeFS) Create(name string) (vfs.File, error) { return h.FS.Create(h.at(name)) }

// Link implements vfs.FS.
func (h *homeFS) Link(from, to string) error { return h.FS.Link(h.at(from), h.at(to)) }

// Open implements vfs.FS.
func (h *homeFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return h.FS.Open(h.at(name), opts...)
}

// OpenDir implements vfs.FS.
func (h *homeFS) OpenDir(name string) (vfs.File, error) { return h.FS.OpenDir(h.at(name)) }

// OpenForAppend implements vfs.FS.
func (h *homeFS) OpenForAppend(name string) (vfs.File, error) { return h.FS.OpenForAppend(h.at(name)) }

// Remove implements vfs.FS.
func (h *homeFS) Remove(name string) error { return h.FS.Remove(h.at(name)) }

// RemoveAll implements vfs.FS.
func (h *homeFS) RemoveAll(name string) error { return h.FS.RemoveAll(h.at(name)) }

// Rename implements vfs.FS.
func (h *homeFS) Rename(from, to string) error { return h.FS.Rename(h.at(from), h.at(to)) }

// ReuseForWrite implements vfs.FS.
func (h *homeFS) ReuseForWrite(from, to string) (vfs.File, error) {
	return h.FS.ReuseForWrite(h.at(from), h.at(to))
}

// MkdirAll implements vfs.FS.
func (h *homeFS) MkdirAll(dir string, perm os.FileMode) error { return h.FS.MkdirAll(h.at(dir), perm) }

// Lock implements vfs.FS.
func (h *homeFS) Lock(name string) (io.Closer, error) { return h.FS.Lock(h.at(name)) }

// List implements vfs.FS.
func (h *homeFS) List(dir string) ([]string, error) { return h.FS.List(h.at(dir)) }

// Stat implements vfs.FS.
func (h *homeFS) Stat(name string) (os.FileInfo, error) { return h.FS.Stat(h.at(name)) }

// GetDiskUsage implements vfs.FS.
func (h *homeFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	return h.FS.GetDiskUsage(h.at(path))
}
