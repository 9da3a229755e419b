package record

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// KnownMembers is the part of a record that has the instance's sightings and promises.
type KnownMembers struct {
	Members []KnownMember `json:"members"`
	// Promises has, by address, the age of each promise that still binds. The address need not be a member's.
	// A negative age means that the promise begins after the record, or at the start of the next process if that is sooner.
	Promises map[string]time.Duration `json:"promises,omitempty"`

	// Inherited has, by address, the watched time of each wait that another instance has passed on. Releases up to d59d7776
	// omit and ignore it.
	Inherited map[string]time.Duration `json:"inherited,omitempty"`

	// FromListing says that the ages count from the listing. Release afb84e41 omits it, and counts from the start of a process.
	FromListing bool `json:"from_listing,omitempty"`

	// The time at which the members and promises had their ages.
	LeaseClock time.Duration `json:"lease_clock"`
	Clock      int64         `json:"clock"` // in Unix milliseconds
}

// A KnownMember is a member of a cluster that the instance has followed.
type KnownMember struct {
	Cluster report.Cluster `json:"cluster"` // without its members
	ID      uint64         `json:"id"`
	Address string         `json:"address"`
	Age     time.Duration  `json:"age"` // a lower bound on the time since the member was listed

	MayFound bool `json:"may_found,omitempty"` // it has reported that it could found a cluster

	// These fields say how long a founding must still wait for the member to stop. Releases up to d59d7776 omit and ignore them.
	MissingFor time.Duration `json:"missing_for,omitempty"` // see state.Wait
	WatchedFor time.Duration `json:"watched_for,omitempty"`
	EndsIn     time.Duration `json:"ends_in,omitempty"` // positive if the member has reported its Shutdown; see state.State.EndsBy
}

// Members returns the members that r names. Release 21f55865 records only those of the hosted replica, without ages.
func (r *Record) Members() KnownMembers {
	if r.Known != nil {
		return *r.Known
	}
	if r.Replica == nil || r.Replica.Cluster == nil {
		return KnownMembers{}
	}
	known := KnownMembers{LeaseClock: r.Replica.LeaseClock, Clock: r.Replica.Clock}
	for _, m := range r.Replica.Cluster.Members {
		known.Members = append(known.Members, KnownMember{Cluster: *r.Replica.Cluster, ID: m.ID, Address: m.Address})
	}
	return known
}
