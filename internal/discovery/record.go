package discovery

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

const (
	recordFormat = 1
	// recordName is the name of the file that has the record.
	recordName = "instance.json"
)

// A record is what an instance leaves in its directory for the next process at its address. A replica is resumed only
// within one boot of the machine, so the record is never synced.
type record struct {
	Format int    `json:"format"`
	Owner  owner  `json:"owner"`
	Stamp  string `json:"stamp"` // see stampPaths

	Age     time.Duration  `json:"age"`               // 0 after Shutdown
	Crashes int            `json:"crashes,omitempty"` // see recentCrashesLocked
	Keys    []string       `json:"keys,omitempty"`    // see Client.Keys
	Replica *replicaRecord `json:"replica,omitempty"`
	Known   *knownMembers  `json:"known,omitempty"`
	Listing *listing       `json:"listing,omitempty"`
}

// An owner has what two processes must share for one to be a restart of the other.
type owner struct {
	Boot    string `json:"boot"`
	Cluster string `json:"cluster"` // Options.Cluster
	Groups  int    `json:"groups"`
	Address string `json:"address"`
}

func (o owner) port() string {
	_, port, _ := net.SplitHostPort(o.Address)
	return port
}

// A replicaRecord describes a hosted replica at a moment when it ran. It is immutable.
type replicaRecord struct {
	ID       uint64          `json:"id"`
	Cluster  *report.Cluster `json:"cluster"`
	Manifest string          `json:"manifest"`           // see fileVersion
	List     string          `json:"list"`               // digest of the instance's list
	Attempts int             `json:"attempts,omitempty"` // resumptions since the replica last worked

	RanFor  time.Duration `json:"ran_for,omitempty"` // the time since the last of those resumptions
	Opening string        `json:"opening,omitempty"` // the value of flag while the replica opens, which changes its Manifest

	LeaseClock time.Duration `json:"lease_clock"`
	Clock      int64         `json:"clock"` // in Unix milliseconds

	flag string // the version of datadir.FlagPath when the record was read
}

// flagVersion returns the value for Opening, in the records of the process that resumes r.
func (r *replicaRecord) flagVersion() string { return r.flag }

// describes reports whether dir has the recorded replica, and not a copy.
func (r *replicaRecord) describes(dir string) bool {
	if r.Opening != "" {
		return r.Opening == fileVersion(datadir.FlagPath(dir))
	}
	return r.Manifest == manifestVersion(dir)
}

// parseRecord returns the record in dir, whoever has left it, or nil if there is none. After an error there may be one.
func parseRecord(dir string) (*record, error) {
	text, err := os.ReadFile(filepath.Join(dir, recordName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	r := new(record)
	if isValid := json.NewDecoder(bytes.NewReader(text)).Decode(r) == nil && r.Format == recordFormat; !isValid {
		r = nil
	}
	return r, nil
}

// readRecord returns the record that o has left in dir, or nil if there is none or dir is a copy. Unless the result has
// a replica to resume, refusal says why.
func readRecord(dir string, o owner) (r *record, refusal string) {
	r, err := parseRecord(dir)
	switch {
	case err != nil:
		return nil, err.Error()
	case r == nil:
		return nil, "the former process has left no record, or has erased it for a new cluster"
	case r.Owner != o || o.Boot == "":
		return nil, o.describeChange(r.Owner)
	}
	stamp, _ := stampPaths(dir, r.Stamp)
	if r.Stamp == "" || r.Stamp != fileVersion(stamp) {
		return nil, "the directory is a copy, or the owner or mode of its files has changed"
	}
	if r.Replica == nil {
		return r, "the replica was not running when the former process ended, or its cluster had not granted a lock yet"
	}
	_, written := lstat(stamp)
	path := filepath.Join(dir, replicaDirName)
	r.Replica.flag = fileVersion(datadir.FlagPath(path))
	if r.Replica.Cluster == nil || !r.Replica.describes(path) || hasChangedSince(path, written.Add(timing.MaxRecordLag)) {
		r.Replica = nil
		return r, "the replica's files have changed since the last record, or cannot be read"
	}
	return r, ""
}

// describeChange says why o is no restart of former.
func (o owner) describeChange(former owner) string {
	switch {
	case o.Cluster != former.Cluster:
		return fmt.Sprintf("Options.Cluster has changed from %q to %q", former.Cluster, o.Cluster)
	case o.Groups != former.Groups:
		return fmt.Sprintf("Options.Groups has changed from %d to %d", former.Groups, o.Groups)
	case o.Address != former.Address:
		return fmt.Sprintf("the address has changed from %q to %q", former.Address, o.Address)
	}
	return "the boot ID has changed: the machine has rebooted, or its sandbox gives each container a new boot ID"
}

// useRecorded is like use, but fails if the directory was lost, or the replica replaced after its record was read.
func (d *directory) useRecorded(r *replicaRecord) useFunc {
	return func(ctx context.Context, f func(path string) error) error {
		return d.exclusively(ctx, func() error {
			if err := d.checkReplica(); err != nil {
				return err
			}
			path := d.replicaPath()
			if !r.describes(path) {
				return removedError(path)
			}
			return f(path)
		})
	}
}

// stampPaths returns the paths of the two stamps in dir, beginning with one that has the given version. A stamp is an
// empty file that is created for one record, which names its version. They alternate, so that a crash leaves a valid pair.
func stampPaths(dir, version string) (present, next string) {
	present, next = filepath.Join(dir, "stamp-0"), filepath.Join(dir, "stamp-1")
	if fileVersion(present) != version {
		return next, present
	}
	return present, next
}

// manifestVersion changes when the replica in dir starts, or is replaced by a copy.
func manifestVersion(dir string) string {
	manifest, engine := datadir.Paths(dir)
	return fileVersion(manifest) + fileVersion(engine)
}

// fileVersion returns a file's inode and change time, which no copy can preserve, or "" after an error.
func fileVersion(path string) string {
	inode, changed := lstat(path)
	if changed.IsZero() {
		return ""
	}
	return fmt.Sprintf("%d/%d;", inode, changed.UnixNano())
}

// hasChangedSince reports whether anything in dir has changed after t, or cannot be read.
func hasChangedSince(dir string, t time.Time) (hasChanged bool) {
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		_, changed := lstat(path)
		hasChanged = hasChanged || changed.After(t)
		return err
	})
	return hasChanged || err != nil
}

// A recordFile stays open, so that its record can be erased even after the directory was moved.
type recordFile struct {
	file  *os.File
	dir   string // in which it was opened
	stamp string // of its record
}

// open opens the file in dir, after erasing any other that was open.
func (f *recordFile) open(dir string) (err error) {
	name := filepath.Join(dir, recordName)
	if f.file != nil {
		opened, _ := f.file.Stat() // SameFile is false after an error
		if named, _ := os.Stat(name); os.SameFile(opened, named) {
			return nil
		}
		if err := f.erase(); err != nil {
			return err
		}
		f.close()
	}
	f.dir = dir
	f.file, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	return err
}

// takeOver opens the file in dir, in which a former process has left r.
func (f *recordFile) takeOver(dir string, r *record) error {
	if err := f.open(dir); err != nil {
		return err
	}
	f.stamp = r.Stamp
	return nil
}

// write replaces the record.
func (f *recordFile) write(dir string, r record) error {
	if err := f.open(dir); err != nil {
		return err
	}
	former, stamp := stampPaths(dir, f.stamp)
	err := createEmpty(stamp)
	r.Format, r.Stamp = recordFormat, fileVersion(stamp)
	text, _ := json.Marshal(r) // cannot fail for this type
	if err == nil {
		_, err = f.file.WriteAt(text, 0)
	}
	if err != nil {
		return errors.Join(err, f.erase())
	}
	f.stamp = r.Stamp
	return errors.Join(os.RemoveAll(former), f.file.Truncate(int64(len(text)))) // readRecord ignores the rest of a longer record
}

// erase empties the open file. It needs no free space.
func (f *recordFile) erase() error {
	if f.file == nil {
		return nil
	}
	if stamp, _ := stampPaths(f.dir, f.stamp); f.stamp != "" && fileVersion(stamp) == f.stamp {
		_ = os.Remove(stamp) // only a copy of the record could still use it
	}
	return f.file.Truncate(0)
}

// eraseUnopened erases the record in Options.Dir, if this process has not opened it.
func (f *recordFile) eraseUnopened(d *directory) error {
	if f.file != nil || d.isTemporary() {
		return nil
	}
	path := d.lockedPath()
	if path == "" {
		return removedError(d.path) // only the path of a temporary directory changes
	}
	if err := f.open(path); err != nil {
		return err
	}
	return f.erase()
}

// close closes the file, and keeps its record.
func (f *recordFile) close() {
	if f.file != nil {
		_ = f.file.Close() // nothing is buffered
		f.file = nil
	}
}
