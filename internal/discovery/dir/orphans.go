package dir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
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

// hasRecordedReplica reports whether the record in any temporary directory has a replica.
func hasRecordedReplica(parent string) bool {
	paths, _ := temporaryDirs(parent) // Open reports its own error then
	return slices.ContainsFunc(paths, func(path string) bool {
		r, _ := ParseRecord(path)
		return r != nil && r.Replica != nil
	})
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
		if changedWithin(path, timing.NewDirectoryAge) || changedWithin(filepath.Join(path, RecordName), lifetime) {
			continue
		}
		if lock, err := datadir.Lock(path); err == nil {
			lock.Unlock()
			_ = os.RemoveAll(path)
		}
	}
}

// Inherit returns the record that an ended process of o has left, or nil. A temporary directory, which must be unused, is
// exchanged for that process's orphan. refusal says why a replica that was found cannot be resumed.
func (d *Directory) Inherit(o record.Owner) (r *record.Record, refusal string) {
	d.sem <- struct{}{}
	defer func() { <-d.sem }()
	if d.isTemporary() {
		defer removeOrphans(d.parent, timing.OrphanLifetime)
		if refusal := d.adoptOrphan(o); refusal != "" {
			return nil, refusal
		}
		if d.lock == nil { // Open has found the volume full
			if err := d.create(); err != nil {
				return nil, err.Error()
			}
		}
	}
	if err := d.ensureLocked(); err != nil {
		return nil, err.Error()
	}
	r, refusal = ReadRecord(d.path, o)
	if !datadir.Exists(d.replicaPath()) {
		refusal = ""
	}
	return r, refusal
}

// adoptOrphan takes the newest orphan of o, if there is one. Otherwise it says why the likeliest replica is not o's, or returns "".
func (d *Directory) adoptOrphan(o record.Owner) (refusal string) {
	paths, err := temporaryDirs(d.parent)
	if err != nil {
		refusal = err.Error()
	}
	recordedAt := make(map[string]time.Time)
	for _, path := range paths {
		_, recordedAt[path] = lstat(filepath.Join(path, RecordName))
	}
	slices.SortFunc(paths, func(a, b string) int { return recordedAt[b].Compare(recordedAt[a]) })
	for _, path := range paths {
		if r, why := ReadRecord(path, o); r == nil {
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
		d.unlock()
		if isOwnDir(d.path) {
			_ = os.RemoveAll(d.path) // or removeOrphans will
		}
		d.path = path
		d.lock = lock
		d.locked.Store(&lockedDir{path, lock})
		return ""
	}
	return refusal
}

// mayHaveReplicaOf reports whether dir has a replica that a user might expect o to resume. Instances that share a machine
// mostly differ in their ports.
func mayHaveReplicaOf(dir string, o record.Owner) bool {
	r, _ := ParseRecord(dir)
	hasOtherPort := r != nil && r.Owner.Port() != o.Port()
	return !hasOtherPort && datadir.Exists(filepath.Join(dir, ReplicaDirName))
}

// OrphanRecord returns the record that o has left in an orphan, or nil. Unlike Inherit, it leaves the directories alone.
func (d *Directory) OrphanRecord(o record.Owner) *record.Record {
	if !d.isTemporary() {
		return nil
	}
	paths, _ := temporaryDirs(d.parent) // Inherit has reported the error
	for _, path := range paths {
		if r, _ := ReadRecord(path, o); r != nil {
			return r
		}
	}
	return nil
}

// EraseOrphanRecords erases the records in orphans by which a restart of this process could resume a replica.
func (d *Directory) EraseOrphanRecords(o record.Owner, netNamespace uint64) error {
	if !d.isTemporary() {
		return nil
	}
	paths, failures := temporaryDirs(d.parent)
	if errors.Is(failures, os.ErrNotExist) {
		return nil
	}
	for _, path := range paths {
		r, err := ParseRecord(path)
		if rules.MustEraseOrphan(r, o, netNamespace) {
			err = eraseRecordIn(path)
		}
		failures = errors.Join(failures, err)
	}
	return failures
}
