package dir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/private"
)

const (
	ReplicaDirName = "hosted-replica"       // the subdirectory for the hosted replica
	tempPrefix     = "quorumlock-instance-" // of the temporary directories
	stampPrefix    = "stamp-"               // of the two stamps of the record
)

// A Directory is Options.Dir or a temporary directory, locked for this instance.
type Directory struct {
	parent     string      // of a temporary directory; "" for Options.Dir
	parentMode fs.FileMode // with which parent is created again
	keepsFiles bool        // set by tests; only Close reads it

	sem  chan struct{} // held while a replica runs in the subdirectory, and while that is read or removed; guards the fields below
	path string
	lock *datadir.DirLock // nil if it was lost

	locked atomic.Pointer[lockedDir] // for those who cannot wait for sem
}

type lockedDir struct {
	path string
	lock *datadir.DirLock
}

// Open locks the directory at path, or a new temporary one if path is "".
func Open(path string) (*Directory, error) {
	d := &Directory{path: path, sem: make(chan struct{}, 1)}
	if path == "" {
		d.parent = os.TempDir()
		info, err := os.Stat(d.parent)
		if err != nil {
			return nil, d.tempError(err)
		}
		d.parentMode = info.Mode()
		removeOrphans(d.parent, math.MaxInt64) // any record may turn out to be this instance's
	}
	err := d.create()
	mayAdoptOrphan := d.isTemporary() && IsVolumeFull(err) && hasRecordedReplica(d.parent)
	if err != nil && !mayAdoptOrphan { // an orphan needs no space, and until Inherit the directory counts as lost
		return nil, err
	}
	return d, nil
}

// IsVolumeFull reports whether err is a lack of blocks or inodes, or an exceeded quota.
func IsVolumeFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func (d *Directory) isTemporary() bool { return d.parent != "" }

func (d *Directory) tempError(err error) error {
	return fmt.Errorf("%w: %w: make %s writable, or set TMPDIR or Options.Dir to a writable directory", errs.ErrDirectory, err, d.parent)
}

// create creates the directory if it is missing, and locks it.
func (d *Directory) create() error {
	switch {
	case d.isTemporary():
		if err := d.createTemporary(); err != nil {
			return d.tempError(err)
		}
	case datadir.StoredID(d.path) != 0:
		return fmt.Errorf("%w: %s belongs to a replica that was started with Peers or Members, whose cluster Discover cannot continue: "+
			"leave Dir empty, or choose another", errs.ErrDirectory, d.path)
	default:
		skipSync := func(string) error { return nil } // nothing in the directory has to last
		if err := datadir.Create(d.path, skipSync); err != nil {
			return err
		}
	}
	if err := d.ensureLocked(); err != nil {
		return err
	}
	d.restrict()
	return nil
}

// restrict takes away the access that others have to the directory. It spares the stamps and the replica, since a new change
// time would make them look like a copy. The stamps are empty, and the replica restricts its own directory when it opens.
func (d *Directory) restrict() {
	private.Restrict(filepath.Join(d.path, RecordName))
	d.lock.Restrict(func(name string) bool {
		return name == ReplicaDirName || name == RecordName || strings.HasPrefix(name, stampPrefix)
	})
}

// createTemporary replaces a missing temporary directory. It takes a new name, since other users know the old one.
func (d *Directory) createTemporary() error {
	if isOwnDir(d.path) {
		return nil
	}
	d.unlock()
	if os.MkdirAll(filepath.Dir(filepath.Clean(d.parent)), 0o755) == nil && os.Mkdir(d.parent, 0o700) == nil {
		_ = os.Chmod(d.parent, d.parentMode) // only other users need it
	}
	if err := private.CheckPath(d.parent); err != nil {
		return err
	}
	path, err := os.MkdirTemp(d.parent, tempPrefix)
	if err == nil {
		d.path = path
	}
	return err
}

// isOwnDir reports whether path is a directory of this user, and not a link to one.
func isOwnDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir() && isOwn(info)
}

// ensureLocked returns an error unless the directory exists and is this instance's. It replaces a removed lock file.
func (d *Directory) ensureLocked() (err error) {
	if d.isTemporary() && !isOwnDir(d.path) {
		return removedError(d.path)
	}
	if d.lock == nil || !d.lock.Held() {
		d.unlock()
		d.lock, err = datadir.Lock(d.path)
		if err == nil {
			d.locked.Store(&lockedDir{d.path, d.lock})
		}
	}
	return err
}

// lockAgain locks a directory that was lost and has come back, unless a replica uses it.
func (d *Directory) lockAgain() {
	select {
	case d.sem <- struct{}{}:
		_ = d.ensureLocked() // LockedPath shows the result
		<-d.sem
	default:
	}
}

// LockedPath returns the path of the directory, or "" if it was lost.
func (d *Directory) LockedPath() string {
	if l := d.locked.Load(); l != nil && l.lock.Held() {
		return l.path
	}
	return ""
}

func (d *Directory) unlock() {
	if d.lock != nil {
		d.locked.Store(nil)
		d.lock.Unlock()
		d.lock = nil
	}
}

func removedError(path string) error {
	return fmt.Errorf("%w: %s was removed while it was in use", errs.ErrDirectory, path)
}

func (d *Directory) replicaPath() string { return filepath.Join(d.path, ReplicaDirName) }

// Use calls f with the path of the last replica's subdirectory, once nothing else uses that. It does nothing if the
// directory was lost, since whatever is at its path is then somebody else's.
func (d *Directory) Use(ctx context.Context, f func(path string) error) error {
	return d.exclusively(ctx, func() (err error) {
		if d.ensureLocked() == nil {
			err = f(d.replicaPath())
		}
		return err
	})
}

// A UseFunc is UseEmpty, or a result of UseRecorded.
type UseFunc func(ctx context.Context, f func(path string) error) error

// UseEmpty calls f with the path of an empty subdirectory for a new replica, once nothing else uses that.
func (d *Directory) UseEmpty(ctx context.Context, f func(path string) error) error {
	return d.exclusively(ctx, func() error {
		if err := d.create(); err != nil {
			return err
		}
		err := os.RemoveAll(d.replicaPath())
		if err == nil {
			err = os.Mkdir(d.replicaPath(), 0o700)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errs.ErrDirectory, err)
		}
		return f(d.replicaPath())
	})
}

// CheckReplica returns an error if the running replica has lost its subdirectory. The replica writes to open files, so
// it might notice only at the next change of members, together with all others that have lost theirs by then.
func (d *Directory) CheckReplica() error {
	if _, err := os.Stat(d.replicaPath()); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return removedError(d.replicaPath())
	}
	return d.ensureLocked()
}

func (d *Directory) exclusively(ctx context.Context, f func() error) error {
	select {
	case d.sem <- struct{}{}:
		defer func() { <-d.sem }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return f()
}

// RemoveReplica removes the replica's subdirectory. Only the function that was passed to a UseFunc may call it.
func (d *Directory) RemoveReplica() {
	if d.ensureLocked() == nil {
		_ = os.RemoveAll(d.replicaPath()) // the next replica reports the error
	}
}

// RemoveUnusedReplica removes the subdirectory of a stopped replica.
func (d *Directory) RemoveUnusedReplica() {
	select {
	case d.sem <- struct{}{}:
		d.RemoveReplica()
		<-d.sem
	default:
	}
}

// Release unlocks the directory for good, and keeps its files.
func (d *Directory) Release() {
	d.sem <- struct{}{} // so that nothing locks the directory again
	d.unlock()
}

// Close releases the directory, and removes a temporary one.
func (d *Directory) Close() error {
	d.Release()
	if d.isTemporary() && !d.keepsFiles && isOwnDir(d.path) {
		return os.RemoveAll(d.path)
	}
	return nil
}
