package dir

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
	// RecordName is the name of the file that has the record.
	RecordName = "instance.json"
)

// A Record is what an instance leaves in its directory for the next process at its address. A replica is resumed only
// within one boot of the machine, so the record is never synced.
type Record struct {
	Format int    `json:"format"`
	Owner  Owner  `json:"owner"`
	Stamp  string `json:"stamp"` // see stampPaths

	Age     time.Duration  `json:"age"`               // 0 after Shutdown
	Crashes int            `json:"crashes,omitempty"` // see state.State.CrashesInARow
	Uptime  time.Duration  `json:"uptime,omitempty"`  // release afb84e41 omits it
	Keys    []string       `json:"keys,omitempty"`    // see discovery.Client
	Replica *ReplicaRecord `json:"replica,omitempty"`
	Known   *KnownMembers  `json:"known,omitempty"`
	Listing *Listing       `json:"listing,omitempty"`
}

// isImpliedBy reports whether r has a replica, and allows no resumption that the later record would rule out. The
// earlier time of r only makes the gap longer. r may be nil.
func (r *Record) isImpliedBy(later *Record) bool {
	if r == nil || r.Replica == nil || later.Replica == nil {
		return false
	}
	hasSameReplica := r.Replica.ID == later.Replica.ID && r.Replica.Cluster.Is(later.Replica.Cluster)
	hasSameListing := r.Listing != nil && later.Listing != nil && *r.Listing == *later.Listing
	keepsListing := r.Listing == nil || hasSameListing
	return r.Owner == later.Owner && hasSameReplica && keepsListing
}

// An Owner has what two processes must share for one to be a restart of the other.
type Owner struct {
	Boot    string `json:"boot"`
	Cluster string `json:"cluster"` // Options.Cluster
	Groups  int    `json:"groups"`
	Address string `json:"address"`
}

func (o Owner) port() string {
	_, port, _ := net.SplitHostPort(o.Address)
	return port
}

// A Listing is the time for which an instance with StaysListed has been listed without a break. It passes from process
// to process within one network namespace, and is immutable.
type Listing struct {
	NetNamespace uint64        `json:"net_namespace"`
	Since        time.Duration `json:"since"` // on the lease clock
}

// A ReplicaRecord describes a hosted replica at a moment when it ran. It is immutable.
type ReplicaRecord struct {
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

// FlagVersion returns the value for Opening, in the records of the process that resumes r.
func (r *ReplicaRecord) FlagVersion() string { return r.flag }

// AfterOpening returns a copy of r that still describes the replica after an attempt to open it.
func (r *ReplicaRecord) AfterOpening() *ReplicaRecord {
	opened := *r
	opened.Opening = r.flag
	return &opened
}

// describes reports whether dir has the recorded replica, and not a copy.
func (r *ReplicaRecord) describes(dir string) bool {
	if r.Opening != "" {
		return r.Opening == fileVersion(datadir.FlagPath(dir))
	}
	return r.Manifest == ManifestVersion(dir)
}

// ParseRecord returns the record in dir, whoever has left it, or nil if there is none. After an error there may be one.
func ParseRecord(dir string) (*Record, error) {
	text, err := os.ReadFile(filepath.Join(dir, RecordName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	r := new(Record)
	if isValid := json.NewDecoder(bytes.NewReader(text)).Decode(r) == nil && r.Format == recordFormat; !isValid {
		r = nil
	}
	return r, nil
}

// ReadRecord returns the record that o has left in dir, or nil if there is none or dir is a copy. Unless the result has
// a replica to resume, refusal says why.
func ReadRecord(dir string, o Owner) (r *Record, refusal string) {
	r, err := ParseRecord(dir)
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
	path := filepath.Join(dir, ReplicaDirName)
	r.Replica.flag = fileVersion(datadir.FlagPath(path))
	if r.Replica.Cluster == nil || !r.Replica.describes(path) || hasChangedSince(path, written.Add(timing.MaxRecordLag)) {
		r.Replica = nil
		return r, "the replica's files have changed since the last record, or cannot be read"
	}
	return r, ""
}

// describeChange says why o is no restart of former.
func (o Owner) describeChange(former Owner) string {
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
func (d *Directory) UseRecorded(r *ReplicaRecord) UseFunc {
	return func(ctx context.Context, f func(path string) error) error {
		return d.exclusively(ctx, func() error {
			if err := d.CheckReplica(); err != nil {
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
