package replica

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// dragonboatFS is the file system for the files of dragonboat, the Raft engine, other than the log. Tests replace it.
var dragonboatFS = vfs.Default

// retryFS wraps the file system that holds dragonboat's snapshots and metadata. Dragonboat stops the process on any
// error from it, even if the disk is healthy. retryFS therefore retries calls that fail for lack of a file descriptor,
// which blocks only dragonboat's snapshot goroutines. If the whole directory has disappeared, it reports that as the
// fatal error instead of a single missing file.
type retryFS struct {
	vfs.FS
	dir    string // dragonboat's root directory, which must exist while it runs
	logger *slog.Logger
}

const (
	minDescriptorBackoff = 10 * time.Millisecond
	maxDescriptorBackoff = time.Second
)

// snapshotParentDirPattern matches the name of the directory that holds a replica's snapshots. If it is missing,
// dragonboat stops the process without logging the reason.
var snapshotParentDirPattern = regexp.MustCompile(`^snapshot-\d+-\d+$`)

// retryCall runs call, an operation on name, until it no longer fails for lack of a file descriptor. While the replica
// starts or shuts down, it returns the first error instead. Those phases call dragonboat through catchPanic, which
// insideCatchPanic detects.
func retryCall[T any](r *retryFS, name string, call func() (T, error)) (T, error) {
	retry := backoff.Exponential{Min: minDescriptorBackoff, Max: maxDescriptorBackoff}
	for {
		result, err := call()
		if err == nil || insideCatchPanic() {
			return result, err
		}
		switch {
		case outOfDescriptors(err):
			delay := retry.Next()
			r.logger.Warn("the Raft engine waits for a file descriptor", "err", err, "pause", delay)
			<-time.After(delay)
			continue
		case errors.Is(err, fs.ErrNotExist):
			if dir := r.missingDir(name); dir != "" {
				(&dragonboatLogger{pkg: "files"}).Panicf("%s was removed or unmounted while it was in use: %v", dir, err)
			}
		}
		return result, err
	}
}

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// missingDir is called when name does not exist. It returns the required directory that has disappeared, or "".
func (r *retryFS) missingDir(name string) string {
	if _, err := os.Stat(r.dir); errors.Is(err, fs.ErrNotExist) {
		return r.dir
	}
	if snapshotParentDirPattern.MatchString(filepath.Base(name)) {
		return name
	}
	return ""
}

// Create implements vfs.FS.
func (r *retryFS) Create(name string) (vfs.File, error) {
	return retryCall(r, name, func() (vfs.File, error) { return r.FS.Create(name) })
}

// Open implements vfs.FS.
func (r *retryFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return retryCall(r, name, func() (vfs.File, error) { return r.FS.Open(name, opts...) })
}

// OpenDir implements vfs.FS.
func (r *retryFS) OpenDir(name string) (vfs.File, error) {
	return retryCall(r, name, func() (vfs.File, error) { return r.FS.OpenDir(name) })
}

// OpenForAppend implements vfs.FS.
func (r *retryFS) OpenForAppend(name string) (vfs.File, error) {
	return retryCall(r, name, func() (vfs.File, error) { return r.FS.OpenForAppend(name) })
}

// RemoveAll implements vfs.FS.
func (r *retryFS) RemoveAll(name string) error {
	_, err := retryCall(r, name, func() (any, error) {
		if err := datadir.RemovePendingSnapshot(r.FS, name); err != nil {
			return nil, err
		}
		return nil, r.FS.RemoveAll(name)
	})
	return err
}

// List implements vfs.FS.
func (r *retryFS) List(dir string) ([]string, error) {
	return retryCall(r, dir, func() ([]string, error) { return r.FS.List(dir) })
}
