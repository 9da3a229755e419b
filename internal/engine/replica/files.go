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

// engineFiles are the files that the engine writes beside the log: snapshots, and what
// it says of itself. It stops the process over every error with them, also over those
// that are none of the disk's. So a call that finds no descriptor left waits for one, in
// the engine's goroutines for snapshots, which nothing else waits for; and when the
// directory is gone the process is told that, and not which of the files it was.
type engineFiles struct {
	vfs.FS
	dir    string // exists as long as the engine runs
	logger *slog.Logger
}

const (
	minDescriptorPause = 10 * time.Millisecond
	maxDescriptorPause = time.Second
)

// snapshotsName is what the engine calls the directory of a replica's snapshots. It stops
// the process where that should be and is not, and tells nobody.
var snapshotsName = regexp.MustCompile(`^snapshot-\d+-\d+$`)

// with makes a call about name that may need a descriptor. One that is part of Open or Close
// fails at once.
func (e *engineFiles) with(name string, call func() error) error {
	retry := backoff.Exponential{Min: minDescriptorPause, Max: maxDescriptorPause}
	for {
		err := call()
		if err == nil || guardedCaller() {
			return err
		}
		switch {
		case outOfDescriptors(err):
			pause := retry.Next()
			e.logger.Warn("the engine waits for a file descriptor", "err", err, "pause", pause)
			<-time.After(pause)
			continue
		case errors.Is(err, fs.ErrNotExist):
			if dir := e.missing(name); dir != "" {
				(&engineLog{area: "files"}).Panicf("%s was removed or unmounted while it was in use: %v", dir, err)
			}
		}
		return err
	}
}

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// missing returns the directory that is gone when there is no such name, or "".
func (e *engineFiles) missing(name string) string {
	if _, err := os.Stat(e.dir); errors.Is(err, fs.ErrNotExist) {
		return e.dir
	}
	if snapshotsName.MatchString(filepath.Base(name)) {
		return name
	}
	return ""
}

func (e *engineFiles) file(name string, open func() (vfs.File, error)) (f vfs.File, err error) {
	err = e.with(name, func() error {
		f, err = open()
		return err
	})
	return f, err
}

// Create implements vfs.FS.
func (e *engineFiles) Create(name string) (vfs.File, error) {
	return e.file(name, func() (vfs.File, error) { return e.FS.Create(name) })
}

// Open implements vfs.FS.
func (e *engineFiles) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return e.file(name, func() (vfs.File, error) { return e.FS.Open(name, opts...) })
}

// OpenDir implements vfs.FS.
func (e *engineFiles) OpenDir(name string) (vfs.File, error) {
	return e.file(name, func() (vfs.File, error) { return e.FS.OpenDir(name) })
}

// OpenForAppend implements vfs.FS.
func (e *engineFiles) OpenForAppend(name string) (vfs.File, error) {
	return e.file(name, func() (vfs.File, error) { return e.FS.OpenForAppend(name) })
}

// RemoveAll implements vfs.FS.
func (e *engineFiles) RemoveAll(name string) error {
	return e.with(name, func() error {
		if err := e.emptyPending(name); err != nil {
			return err
		}
		return e.FS.RemoveAll(name)
	})
}

// emptyPending removes the state from dir if that is a snapshot which the log may not record. If its flag went first, a crash
// could leave what looks like a snapshot whose record was lost.
func (e *engineFiles) emptyPending(dir string) error {
	if !snapshotName.MatchString(filepath.Base(dir)) {
		return nil
	}
	if _, err := e.FS.Stat(filepath.Join(dir, snapshotPending)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := e.FS.RemoveAll(snapshotFile(dir)); err != nil {
		return err
	}
	return e.syncDir(dir)
}

// syncDir makes the names in dir durable, except on Windows, where the engine syncs no directory either.
func (e *engineFiles) syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	names, err := e.FS.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(names.Sync(), names.Close())
}

// List implements vfs.FS.
func (e *engineFiles) List(dir string) (names []string, err error) {
	err = e.with(dir, func() error {
		names, err = e.FS.List(dir)
		return err
	})
	return names, err
}
