package discovery

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// An orphan is the temporary directory of a process that was killed.

// orphanLifetime is how long an orphan is kept for a restart. Kubernetes waits for at most five minutes.
const orphanLifetime = 15 * time.Minute

// temporaryDirs returns the paths of this user's temporary directories.
func temporaryDirs(parent string) (paths []string) {
	entries, _ := os.ReadDir(parent) // an instance can do without them
	for _, entry := range entries {
		if path := filepath.Join(parent, entry.Name()); strings.HasPrefix(entry.Name(), tempPrefix) && isOwnDir(path) {
			paths = append(paths, path)
		}
	}
	return paths
}

// removeOrphans removes the orphans that no restart will need. It spares new directories, which their instances may not
// have locked yet.
func removeOrphans(parent string) {
	changedWithin := func(path string, d time.Duration) bool {
		info, err := os.Stat(path)
		return err == nil && time.Since(info.ModTime()) < d
	}
	for _, path := range temporaryDirs(parent) {
		if changedWithin(path, time.Minute) || changedWithin(filepath.Join(path, recordName), orphanLifetime) {
			continue
		}
		if lock, err := datadir.Lock(path); err == nil {
			lock.Unlock()
			_ = os.RemoveAll(path)
		}
	}
}

// inherit returns the record that an ended process of o has left, or nil. A temporary directory, which must be unused, is
// exchanged for that process's orphan.
func (d *directory) inherit(o owner) *record {
	d.sem <- struct{}{}
	defer func() { <-d.sem }()
	if d.isTemporary() {
		d.adoptOrphan(o)
	}
	if d.ensureLocked() != nil {
		return nil
	}
	return readRecord(d.path, o)
}

func (d *directory) adoptOrphan(o owner) {
	for _, path := range temporaryDirs(d.parent) {
		if readRecord(path, o) == nil {
			continue
		}
		if lock, err := datadir.Lock(path); err == nil {
			if d.unlock(); isOwnDir(d.path) {
				_ = os.RemoveAll(d.path) // or removeOrphans will
			}
			d.path, d.lock = path, lock
			d.locked.Store(&lockedDir{path, lock})
			return
		}
	}
}

// orphanRecord returns the record that o has left in an orphan, or nil. Unlike inherit, it leaves the directories alone.
func (d *directory) orphanRecord(o owner) *record {
	if !d.isTemporary() {
		return nil
	}
	for _, path := range temporaryDirs(d.parent) {
		if r := readRecord(path, o); r != nil {
			return r
		}
	}
	return nil
}
