package replica

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
	"time"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// engineFS holds the engine's files other than the log. Tests replace it.
var engineFS = vfs.Default

// retryFS are the files that the engine writes beside the log: snapshots, and what
// it says of itself. It stops the process over every error with them, also over those
// that are none of the disk's. So a call that finds no descriptor left waits for one, in
// the engine's goroutines for snapshots, which nothing else waits for; and when the
// directory is gone the process is told that, and not which of the files it was.
type retryFS struct {
	vfs.FS
	dir    string // exists as long as the engine runs
	logger *slog.Logger
}

const (
	minDescriptorBackoff = 10 * time.Millisecond
	maxDescriptorBackoff = time.Second
)

// snapshotsDirPattern is what the engine calls the directory of a replica's snapshots. It stops
// the process where that should be and is not, and tells nobody.
var snapshotsDirPattern = regexp.MustCompile(`^snapshot-\d+-\d+$`)

// retry makes a call about name that may need a descriptor. One that is part of Open or Close
// fails at once.
func (r *retryFS) retry(name string, call func() error) error {
	retry := backoff.Exponential{Min: minDescriptorBackoff, Max: maxDescriptorBackoff}
	for {
		err := call()
		if err == nil || insideCatchPanic() {
			return err
		}
		switch {
		case outOfDescriptors(err):
			delay := retry.Next()
			r.logger.Warn("the engine waits for a file descriptor", "err", err, "pause", delay)
			<-time.After(delay)
			continue
		case errors.Is(err, fs.ErrNotExist):
			if dir := r.missingDir(name); dir != "" {
				(&engineLogger{area: "files"}).Panicf("%s was removed or unmounted while it was in use: %v", dir, err)
			}
		}
		return err
	}
}

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// missingDir returns the directory that is gone when there is no such name, or "".
func (r *retryFS) missingDir(name string) string {
	if _, err := os.Stat(r.dir); errors.Is(err, fs.ErrNotExist) {
		return r.dir
	}
	if snapshotsDirPattern.MatchString(filepath.Base(name)) {
		return name
	}
	return ""
}

func (r *retryFS) openFile(name string, open func() (vfs.File, error)) (f vfs.File, err error) {
	err = r.retry(name, func() error {
		f, err = open()
		return err
	})
	return f, err
}

// Create implements vfs.FS.
func (r *retryFS) Create(name string) (vfs.File, error) {
	return r.openFile(name, func() (vfs.File, error) { return r.FS.Create(name) })
}

// Open implements vfs.FS.
func (r *retryFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return r.openFile(name, func() (vfs.File, error) { return r.FS.Open(name, opts...) })
}

// OpenDir implements vfs.FS.
func (r *retryFS) OpenDir(name string) (vfs.File, error) {
	return r.openFile(name, func() (vfs.File, error) { return r.FS.OpenDir(name) })
}

// OpenForAppend implements vfs.FS.
func (r *retryFS) OpenForAppend(name string) (vfs.File, error) {
	return r.openFile(name, func() (vfs.File, error) { return r.FS.OpenForAppend(name) })
}

// RemoveAll implements vfs.FS.
func (r *retryFS) RemoveAll(name string) error {
	return r.retry(name, func() error {
		if err := r.removePendingState(name); err != nil {
			return err
		}
		return r.FS.RemoveAll(name)
	})
}

// removePendingState removes the state from dir if that is a snapshot which the log may not record. If its flag went first, a crash
// could leave what looks like a snapshot whose record was lost.
func (r *retryFS) removePendingState(dir string) error {
	if !snapshotDirPattern.MatchString(filepath.Base(dir)) {
		return nil
	}
	if _, err := r.FS.Stat(filepath.Join(dir, snapshotPendingFlag)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := r.FS.RemoveAll(snapshotFile(dir)); err != nil {
		return err
	}
	return r.syncDir(dir)
}

// syncDir makes the names in dir durable, except on Windows, where the engine syncs no directory either.
func (r *retryFS) syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	names, err := r.FS.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(names.Sync(), names.Close())
}

// List implements vfs.FS.
func (r *retryFS) List(dir string) (names []string, err error) {
	err = r.retry(dir, func() error {
		names, err = r.FS.List(dir)
		return err
	})
	return names, err
}
