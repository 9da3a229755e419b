package discovery

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

const (
	replicaDirName = "hosted-replica"       // the subdirectory for the hosted replica
	tempPrefix     = "quorumlock-instance-" // of the temporary directories
)

// A directory is Options.Dir or a temporary directory, locked for this instance.
type directory struct {
	path      string
	temporary bool
	unlock    func()
	sem       chan struct{} // held while a replica runs in the subdirectory, and while that is read or removed
}

// openDirectory locks the directory at path, or a new temporary one if path is "".
func openDirectory(path string) (d *directory, err error) {
	d = &directory{path: path, temporary: path == "", sem: make(chan struct{}, 1)}
	switch {
	case d.temporary:
		removeOrphans(os.TempDir())
		if d.path, err = os.MkdirTemp("", tempPrefix); err != nil {
			return nil, fmt.Errorf("%w: %w: set Options.Dir to a writable directory, or make %s writable", errs.ErrDirectory, err, os.TempDir())
		}
	case replica.StoredID(path) != 0:
		return nil, fmt.Errorf("%w: %s belongs to a replica that was started with Peers or Members, whose cluster Discover cannot continue: "+
			"leave Dir empty, or choose another", errs.ErrDirectory, path)
	default:
		if err := os.MkdirAll(path, 0o700); err != nil {
			return nil, fmt.Errorf("%w: %w", errs.ErrDirectory, err)
		}
	}
	if d.unlock, err = replica.Lock(d.path); err != nil {
		return nil, err
	}
	return d, nil
}

// removeOrphans removes the temporary directories of instances that were killed. It spares new directories, which their
// instances may not have locked yet.
func removeOrphans(parent string) {
	entries, _ := os.ReadDir(parent) // orphans only waste space
	for _, entry := range entries {
		if !entry.IsDir() || !strings.HasPrefix(entry.Name(), tempPrefix) {
			continue
		}
		path := filepath.Join(parent, entry.Name())
		if info, err := entry.Info(); err != nil || time.Since(info.ModTime()) < time.Minute || !isOwn(info) {
			continue
		}
		if unlock, err := replica.Lock(path); err == nil {
			unlock()
			_ = os.RemoveAll(path)
		}
	}
}

func (d *directory) replicaPath() string { return filepath.Join(d.path, replicaDirName) }

// use calls f with the path of the replica's subdirectory, once nothing else uses that.
func (d *directory) use(ctx context.Context, f func(path string) error) error {
	select {
	case d.sem <- struct{}{}:
		defer func() { <-d.sem }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return f(d.replicaPath())
}

// removeUnusedReplica removes the subdirectory of a stopped replica.
func (d *directory) removeUnusedReplica() {
	select {
	case d.sem <- struct{}{}:
		_ = os.RemoveAll(d.replicaPath()) // the next replica reports the error
		<-d.sem
	default:
	}
}

// close unlocks the directory, and removes a temporary one.
func (d *directory) close() error {
	if d.unlock(); d.temporary {
		return os.RemoveAll(d.path)
	}
	return nil
}
