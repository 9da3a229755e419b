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
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

const (
	recordFormat = 1
	// RecordName is the name of the file that has the record.
	RecordName = "instance.json"
)

// hasReplica reports whether dir has the recorded replica, and not a copy.
func hasReplica(dir string, r *record.Replica) bool {
	if r.Opening != "" {
		return r.Opening == fileVersion(datadir.FlagPath(dir))
	}
	return r.Manifest == ManifestVersion(dir)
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
// a replica to resume, refusal says why.
func ReadRecord(dir string, o record.Owner) (r *record.Record, refusal string) {
	r, err := ParseRecord(dir)
	switch {
	case err != nil:
		return nil, err.Error()
	case r == nil:
		return nil, "the former process has left no record, or has erased it for a new cluster"
	case r.Owner != o || o.Boot == "":
		return nil, describeChange(o, r.Owner)
	}
	stamp, _ := stampPaths(dir, r.Stamp)
	if r.Stamp == "" || r.Stamp != fileVersion(stamp) {
		return nil, "the directory is a copy, or the owner or mode of its files has changed"
	}
	if r.Replica == nil {
		return r, "the replica was not running when the former process ended, or its cluster had not granted a lock yet"
	}
	_, written := lstat(stamp)
	path := filepath.Join(dir, ReplicaDirName)
	r.Replica.FlagVersion = fileVersion(datadir.FlagPath(path))
	if r.Replica.Cluster == nil || !hasReplica(path, r.Replica) || hasChangedSince(path, written.Add(timing.MaxRecordLag)) {
		r.Replica = nil
		return r, "the replica's files have changed since the last record, or cannot be read"
	}
	return r, ""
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
			if !hasReplica(path, r) {
				return removedError(path)
			}
			return f(path)
		})
	}
}
