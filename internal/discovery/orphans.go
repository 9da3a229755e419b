package discovery

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// An orphan is the temporary directory of a process that was killed.

// temporaryDirs returns the paths of this user's temporary directories.
func temporaryDirs(parent string) (paths []string, err error) {
	entries, err := os.ReadDir(parent)
	for _, entry := range entries {
		if path := filepath.Join(parent, entry.Name()); strings.HasPrefix(entry.Name(), tempPrefix) && isOwnDir(path) {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// removeOrphans removes the orphans without a record that is younger than lifetime. It spares new directories, which their
// instances may not have locked yet.
func removeOrphans(parent string, lifetime time.Duration) {
	changedWithin := func(path string, d time.Duration) bool {
		info, err := os.Stat(path)
		return err == nil && time.Since(info.ModTime()) < d
	}
	paths, _ := temporaryDirs(parent) // the next start tries again
	for _, path := range paths {
		if changedWithin(path, timing.NewDirectoryAge) || changedWithin(filepath.Join(path, recordName), lifetime) {
			continue
		}
		if lock, err := datadir.Lock(path); err == nil {
			lock.Unlock()
			_ = os.RemoveAll(path)
		}
	}
}

// inherit returns the record that an ended process of o has left, or nil. A temporary directory, which must be unused, is
// exchanged for that process's orphan. refusal says why a replica that was found cannot be resumed.
func (d *directory) inherit(o owner) (r *record, refusal string) {
	d.sem <- struct{}{}
	defer func() { <-d.sem }()
	if d.isTemporary() {
		defer removeOrphans(d.parent, timing.OrphanLifetime)
		if refusal := d.adoptOrphan(o); refusal != "" {
			return nil, refusal
		}
	}
	if err := d.ensureLocked(); err != nil {
		return nil, err.Error()
	}
	r, refusal = readRecord(d.path, o)
	if !datadir.Exists(d.replicaPath()) {
		refusal = ""
	}
	return r, refusal
}

// adoptOrphan takes the newest orphan of o, if there is one. Otherwise it says why the likeliest replica is not o's, or returns "".
func (d *directory) adoptOrphan(o owner) (refusal string) {
	paths, err := temporaryDirs(d.parent)
	if err != nil {
		refusal = err.Error()
	}
	recordedAt := make(map[string]time.Time)
	for _, path := range paths {
		_, recordedAt[path] = lstat(filepath.Join(path, recordName))
	}
	slices.SortFunc(paths, func(a, b string) int { return recordedAt[b].Compare(recordedAt[a]) })
	for _, path := range paths {
		if r, why := readRecord(path, o); r == nil {
			if mayHaveReplicaOf(path, o) {
				refusal = path + ": " + why
			}
			continue
		}
		lock, err := datadir.Lock(path)
		if err != nil {
			refusal = err.Error()
			continue
		}
		if d.unlock(); isOwnDir(d.path) {
			_ = os.RemoveAll(d.path) // or removeOrphans will
		}
		d.path, d.lock = path, lock
		d.locked.Store(&lockedDir{path, lock})
		return ""
	}
	return refusal
}

// mayHaveReplicaOf reports whether dir has a replica that a user might expect o to resume. Instances that share a machine
// mostly differ in their ports.
func mayHaveReplicaOf(dir string, o owner) bool {
	r, _ := parseRecord(dir)
	hasOtherPort := r != nil && r.Owner.port() != o.port()
	return !hasOtherPort && datadir.Exists(filepath.Join(dir, replicaDirName))
}

// orphanRecord returns the record that o has left in an orphan, or nil. Unlike inherit, it leaves the directories alone.
func (d *directory) orphanRecord(o owner) *record {
	if !d.isTemporary() {
		return nil
	}
	paths, _ := temporaryDirs(d.parent) // inherit has reported the error
	for _, path := range paths {
		if r, _ := readRecord(path, o); r != nil {
			return r
		}
	}
	return nil
}

// eraseOrphanRecords erases the records in orphans by which a restart of this process could resume a replica without a witness.
func (d *directory) eraseOrphanRecords(o owner, netNamespace uint64) error {
	if !d.isTemporary() {
		return nil
	}
	paths, failures := temporaryDirs(d.parent)
	if errors.Is(failures, os.ErrNotExist) {
		return nil
	}
	for _, path := range paths {
		r, err := parseRecord(path)
		if r == nil || r.Replica == nil || r.Listing == nil {
			failures = errors.Join(failures, err)
			continue
		}
		isSamePod := r.Listing.NetNamespace == netNamespace && r.Owner.Cluster == o.Cluster && r.Owner.port() == o.port() // it may have several addresses
		if isSamePod || r.Owner.Address == o.Address {
			failures = errors.Join(failures, os.Truncate(filepath.Join(path, recordName), 0))
		}
	}
	return failures
}
