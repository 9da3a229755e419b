package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A hostDirFS keeps dragonboat's files in one place when the hostname changes. Dragonboat puts the operating system's
// hostname in all its paths, and has no setting to prevent that. But with quorumlock's Options.Host, a data directory
// may be used under a different hostname at each start, as in a container. The snapshot paths in the log then contain
// earlier hostnames. hostDirFS therefore replaces the first directory below root with originalHostname.
type hostDirFS struct {
	vfs.FS
	root             string
	originalHostname string // the hostname at the first start, which names the directory on disk
	currentHostname  string
}

// hostnameFileName is the file in root in which dragonboat records its hostname.
const hostnameFileName = "dragonboat.ds"

// PrepareEngine makes dragonboat's files ready for its start. It takes the file systems of the snapshots and of the log,
// and returns those that dragonboat must use.
func (d *Dir) PrepareEngine(files, log vfs.FS, logger *slog.Logger) (_, _ vfs.FS, err error) {
	root, original := d.EngineDir(), d.identity.OriginalHostname
	if err := removeDamagedFlagFiles(root, logger); err != nil || original == "" {
		return files, log, err
	}
	current, err := os.Hostname() // the same call that dragonboat makes
	if err != nil {
		return nil, nil, fmt.Errorf("%w: hostname: %w", errs.ErrDirectory, err)
	}
	// Without this file dragonboat starts under any hostname. Its other settings are also in the manifest.
	if err := os.Remove(filepath.Join(root, hostnameFileName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, dirError(err)
	}
	return &hostDirFS{files, root, original, current}, &hostDirFS{log, root, original, current}, nil
}

// mapPath returns the actual location of the path name.
func (h *hostDirFS) mapPath(name string) string {
	below, ok := strings.CutPrefix(filepath.Clean(name), h.root+string(filepath.Separator))
	if !ok {
		return name
	}
	first, rest, deeper := strings.Cut(below, string(filepath.Separator))
	if !deeper && first != h.currentHostname { // a file directly in root
		return name
	}
	return filepath.Join(h.root, h.originalHostname, rest)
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
