// Package record defines the [Record] that an instance leaves for the next process at its address. Package dir reads and
// writes the file.
//
// Later releases must be able to read a record, so its keys must not change.
package record

import (
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// A Record is what an instance leaves in its directory for the next process at its address. A replica is resumed only
// within one boot of the machine, so the record is never synced.
type Record struct {
	Format int    `json:"format"`
	Owner  Owner  `json:"owner"`
	Stamp  string `json:"stamp"` // see dir.stampPaths

	Age     time.Duration `json:"age"`               // 0 after Shutdown
	Crashes int           `json:"crashes,omitempty"` // see state.State.CrashesInARow
	Uptime  time.Duration `json:"uptime,omitempty"`  // release afb84e41 omits it
	Keys    []string      `json:"keys,omitempty"`    // see discovery.Client
	Replica *Replica      `json:"replica,omitempty"`
	Known   *KnownMembers `json:"known,omitempty"`
	Listing *Listing      `json:"listing,omitempty"`
}

// IsImpliedBy reports whether r has a replica, and allows no resumption that the later record would rule out. The
// earlier time of r only makes the gap longer. r may be nil.
func (r *Record) IsImpliedBy(later *Record) bool {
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

// Port returns the port of the address.
func (o Owner) Port() string { return o.Address[strings.LastIndexByte(o.Address, ':')+1:] }

// A Listing is the time for which an instance with StaysListed has been listed without a break. It passes from process
// to process within one network namespace, and is immutable.
type Listing struct {
	NetNamespace uint64        `json:"net_namespace"`
	Since        time.Duration `json:"since"` // on the lease clock
}

// A Replica describes a hosted replica at a moment when it ran. It is immutable.
type Replica struct {
	ID       uint64          `json:"id"`
	Cluster  *report.Cluster `json:"cluster"`
	Manifest string          `json:"manifest"`           // see dir.ManifestVersion
	List     string          `json:"list"`               // digest of the instance's list
	Attempts int             `json:"attempts,omitempty"` // resumptions since the replica last worked

	RanFor  time.Duration `json:"ran_for,omitempty"` // the time since the last of those resumptions
	Opening string        `json:"opening,omitempty"` // the value of FlagVersion while the replica opens, which changes its Manifest

	LeaseClock time.Duration `json:"lease_clock"`
	Clock      int64         `json:"clock"` // in Unix milliseconds

	// FlagVersion is the version of datadir.FlagPath when the record was read. It is the value for Opening, in the records of
	// the process that resumes the replica.
	FlagVersion string `json:"-"`
}

// AfterOpening returns a copy of r that still describes the replica after an attempt to open it.
func (r *Replica) AfterOpening() *Replica {
	opened := *r
	opened.Opening = r.FlagVersion
	return &opened
}
