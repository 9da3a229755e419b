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

// A hostDirFS keeps what the engine writes where it was once begun. The engine has the
// hostname in the paths of all that it keeps, and no way to be given another one: with
// Options.Host there may be another hostname at each start, and paths of snapshots in the
// log have those of before. So the first element below root stands for home, whatever it is.
type hostDirFS struct {
	vfs.FS
	root, storedHostname string
	hostname             string // of now
}

// hostFlagName is where the engine notes, in root, under which hostname it runs.
const hostFlagName = "dragonboat.ds"

// removeHostFlag has the engine start under the hostname of now: what else it notes there the marker
// has, and compares before the engine does.
func (h *hostDirFS) removeHostFlag() error {
	err := os.Remove(filepath.Join(h.root, hostFlagName))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return nil
}

// mapPath returns where name is kept.
func (h *hostDirFS) mapPath(name string) string {
	below, ok := strings.CutPrefix(filepath.Clean(name), h.root+string(filepath.Separator))
	if !ok {
		return name
	}
	first, rest, deeper := strings.Cut(below, string(filepath.Separator))
	if !deeper && first != h.hostname { // a file of the engine's own
		return name
	}
	return filepath.Join(h.root, h.storedHostname, rest)
}

// Create implements vfs.FS.
func (h *hostDirFS) Create(name string) (vfs.File, error) { return h.FS.Create(h.mapPath(name)) }

// Link implements vfs.FS.
func (h *hostDirFS) Link(from, to string) error { return h.FS.Link(h.mapPath(from), h.mapPath(to)) }

// Open implements vfs.FS.
func (h *hostDirFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return h.FS.Open(h.mapPath(name), opts...)
}

// OpenDir implements vfs.FS.
func (h *hostDirFS) OpenDir(name string) (vfs.File, error) { return h.FS.OpenDir(h.mapPath(name)) }

// OpenForAppend implements vfs.FS.
func (h *hostDirFS) OpenForAppend(name string) (vfs.File, error) {
	return h.FS.OpenForAppend(h.mapPath(name))
}

// Remove implements vfs.FS.
func (h *hostDirFS) Remove(name string) error { return h.FS.Remove(h.mapPath(name)) }

// RemoveAll implements vfs.FS.
func (h *hostDirFS) RemoveAll(name string) error { return h.FS.RemoveAll(h.mapPath(name)) }

// Rename implements vfs.FS.
func (h *hostDirFS) Rename(from, to string) error { return h.FS.Rename(h.mapPath(from), h.mapPath(to)) }

// ReuseForWrite implements vfs.FS.
func (h *hostDirFS) ReuseForWrite(from, to string) (vfs.File, error) {
	return h.FS.ReuseForWrite(h.mapPath(from), h.mapPath(to))
}

// MkdirAll implements vfs.FS.
func (h *hostDirFS) MkdirAll(dir string, perm os.FileMode) error {
	return h.FS.MkdirAll(h.mapPath(dir), perm)
}

// Lock implements vfs.FS.
func (h *hostDirFS) Lock(name string) (io.Closer, error) { return h.FS.Lock(h.mapPath(name)) }

// List implements vfs.FS.
func (h *hostDirFS) List(dir string) ([]string, error) { return h.FS.List(h.mapPath(dir)) }

// Stat implements vfs.FS.
func (h *hostDirFS) Stat(name string) (os.FileInfo, error) { return h.FS.Stat(h.mapPath(name)) }

// GetDiskUsage implements vfs.FS.
func (h *hostDirFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	return h.FS.GetDiskUsage(h.mapPath(path))
}
