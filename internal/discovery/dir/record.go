package dir

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

const (
	recordFormat = 1
	// RecordName is the name of the file that has the record.
	RecordName = "instance.json"
)

// replicaVersions returns the versions of the files of the replica in dir.
func replicaVersions(dir string) rules.ReplicaFiles {
	return rules.ReplicaFiles{Manifest: ManifestVersion(dir), Flag: fileVersion(datadir.FlagPath(dir))}
}

// ParseRecord returns the record in dir, whoever has left it, or nil if there is none. After an error there may be one.
func ParseRecord(dir string) (*record.Record, error) {
	text, err := os.ReadFile(filepath.Join(dir, RecordName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	r := new(record.Record)
	if isValid := json.NewDecoder(bytes.NewReader(text)).Decode(r) == nil && r.Format == recordFormat; !isValid {
		r = nil
	}
	return r, nil
}

// ReadRecord returns the record that o has left in dir, or nil if there is none or dir is a copy. Unless the result has
// a replica to resume, refusal says why. That text is only for the log.
func ReadRecord(dir string, o record.Owner) (r *record.Record, refusal string) {
	r, err := ParseRecord(dir)
	switch {
	case err != nil:
		return nil, err.Error()
	case r == nil:
		return nil, "the former process has left no record, or has erased it for a new cluster"
	}
	stamp, _ := stampPaths(dir, r.Stamp)
	if v := rules.DecideRecord(r, o, fileVersion(stamp)); !v.Permits() {
		return nil, explainRecord(v, o, r.Owner)
	}

	_, written := lstat(stamp)
	path := filepath.Join(dir, ReplicaDirName)
	files := replicaVersions(path)
	files.AreUnchanged = !hasChangedSince(path, written.Add(timing.MaxRecordLag))
	if v := rules.DecideRecordedReplica(r.Replica, files); !v.Permits() {
		r.Replica = nil
		return r, explainReplica(v)
	}
	r.Replica.FlagVersion = files.Flag
	return r, ""
}

// explainRecord says why o may not take over the record of former.
func explainRecord(v rules.Verdict, o, former record.Owner) string {
	if v.Unmet == rules.CopyIsRefused {
		return "the directory is a copy, or the owner or mode of its files has changed"
	}
	return describeChange(o, former)
}

// explainReplica says why a genuine record has no replica to resume.
func explainReplica(v rules.Verdict) string {
	if v.Unmet == rules.ClusterHasRun {
		return "the replica was not running when the former process ended, or its cluster had not granted a lock yet"
	}
	return "the replica's files have changed since the last record, or cannot be read"
}

// describeChange says why o is no restart of former.
func describeChange(o, former record.Owner) string {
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

// UseRecorded is like Use, but fails if the directory was lost, or the replica replaced after its record was read.
func (d *Directory) UseRecorded(r *record.Replica) UseFunc {
	return func(ctx context.Context, f func(path string) error) error {
		return d.exclusively(ctx, func() error {
			if err := d.CheckReplica(); err != nil {
				return err
			}
			path := d.replicaPath()
			if !rules.IsRecordedReplica(r, replicaVersions(path)) {
				return removedError(path)
			}
			return f(path)
		})
	}
}
