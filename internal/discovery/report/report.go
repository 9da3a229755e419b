package report

import (
	"slices"
	"time"
)

// A Report describes an instance. It is immutable.
type Report struct {
	Instance string `json:"instance"` // random ID of the process
	Seq      uint64 `json:"seq"`      // orders the reports of one process
	Revision uint64 `json:"revision"` // changes with everything that a founder's judgment depends on

	Address string        `json:"address"`
	Zone    string        `json:"zone,omitempty"`
	Uptime  time.Duration `json:"uptime"`
	Groups  int           `json:"groups"`
	Level   byte          `json:"level"` // the highest supported feature level

	Age      time.Duration `json:"age,omitempty"`      // the longest uptime of its processes since a Shutdown; not the age of rule 2
	Machine  string        `json:"machine,omitempty"`  // its boot ID
	Resuming bool          `json:"resuming,omitempty"` // it has the replica of a former process, and waits for promises

	Crashes      int    `json:"crashes,omitempty"`       // how many of its processes in a row have ended without Shutdown
	Recorded     string `json:"recorded,omitempty"`      // ID of the cluster whose replica it is resuming
	WantsRestore bool   `json:"wants_restore,omitempty"` // it has a backup for the next cluster

	// ListedFor is the time for which its answers have named the instance, and is never 0.
	ListedFor time.Duration `json:"listed_for,omitempty"`
	// InCrashLoop can outlast Crashes, which covers only the first minute of a process.
	InCrashLoop bool `json:"in_crash_loop,omitempty"`

	Leaving     bool `json:"leaving,omitempty"`     // the instance is shutting down, or is Moving
	Hurried     bool `json:"hurried,omitempty"`     // its Shutdown is running out of time
	Available   bool `json:"available,omitempty"`   // it would accept an invitation
	CannotFound bool `json:"cannot_host,omitempty"` // it founds no cluster: it has Join, backs off after a failed replica, or defers to another process

	Cluster   *Cluster            `json:"cluster,omitempty"`   // the cluster that it follows
	Replica   *ReplicaState       `json:"replica,omitempty"`   // its replica in that cluster
	Sightings map[uint64]Sighting `json:"sightings,omitempty"` // of the members of that cluster

	// These fields concern founding.
	List     string        `json:"list"`               // digest of its list
	ListSize int           `json:"list_size"`          // number of addresses in that list
	Quiet    time.Duration `json:"quiet"`              // time since it last learned of a quorum, or began to follow its cluster
	Obstacle string        `json:"obstacle,omitempty"` // why it would refuse a proposal
	Waiting  string        `json:"waiting,omitempty"`  // why it has not founded a cluster, if that falls to it

	Answer *SharedAnswer `json:"answer,omitempty"` // its list, if that may replace earlier answers

	// These fields show that a list is wrong.
	Unlisted bool   `json:"unlisted,omitempty"` // its list fails or lacks it
	Rival    string `json:"rival,omitempty"`    // where a rival runs, if its own cluster has not run yet
	Replaced string `json:"replaced,omitempty"` // ID of a cluster that must end, since one with higher tokens has run

	// These fields concern a replica that the list may have dropped. Release d59d7776 omits and ignores them.
	Moving           bool                     `json:"moving,omitempty"`             // it is Leaving only for another address, and may stay after all
	Goodbye          bool                     `json:"goodbye,omitempty"`            // it is shutting down, and will never serve again
	ListUnchangedFor time.Duration            `json:"list_unchanged_for,omitempty"` // see state.State.ListUnchangedFor
	Awaits           map[string]time.Duration `json:"awaits,omitempty"`             // the replicas that may still serve, with the time waited for each

	// These fields are only shown to operators.
	Label  Label            `json:"label,omitzero"`
	Labels map[uint64]Label `json:"labels,omitempty"` // of the members; set by the leader, and by all while there is none

	// HostErr tells operators why its last replica has failed, until another has caught up.
	HostErr string `json:"host_error,omitempty"`

	// SecretCount is only shown to operators.
	SecretCount int `json:"secret_count,omitempty"`
	// AcceptsOneCredential says that it accepts only one secret, or only plaintext.
	AcceptsOneCredential bool `json:"one_credential,omitempty"`

	// These times are in Unix milliseconds.
	Clock      int64 `json:"clock,omitempty"`       // its wall clock
	AgreedTime int64 `json:"agreed_time,omitempty"` // the time on which most clocks agree, if they do
}

// Name names the instance in a message.
func (r *Report) Name() string { return r.Label.At(r.Address) }

// Follows reports whether the instance follows c, which may be nil.
func (r *Report) Follows(c *Cluster) bool { return c.Is(r.Cluster) }

// FollowsOtherThan reports whether the instance follows a cluster, and that is not c. c may be nil.
func (r *Report) FollowsOtherThan(c *Cluster) bool { return r.Cluster != nil && !r.Follows(c) }

// Hosts reports whether the instance hosts the given replica of c.
func (r *Report) Hosts(c *Cluster, replica uint64) bool {
	return r.Follows(c) && r.Replica != nil && r.Replica.ID == replica
}

// IsOfOlderRelease reports whether the sender runs a release before d59d7776. No rule gets to see such a report.
func (r *Report) IsOfOlderRelease() bool { return r.ListedFor == 0 }

// HasQuorum reports whether the instance hosts a replica that is in contact with its leaders.
func (r *Report) HasQuorum() bool { return r.Cluster != nil && r.Replica != nil && r.Replica.Quorum }

// Running reports whether the instance's replica can grant locks.
func (r *Report) Running() bool { return r.HasQuorum() && r.Replica.Ready }

// ShutsDown reports whether Shutdown was called. A voter goes on serving while it waits for a substitute.
func (r *Report) ShutsDown() bool { return r.Leaving && !r.Moving }

// A ReplicaState describes a hosted replica.
type ReplicaState struct {
	ID uint64 `json:"id"`
	RaftState
	Retiring bool     `json:"retiring,omitempty"` // it is handing over its duties, or has done so
	Drained  bool     `json:"drained,omitempty"`  // it has handed them over, and waits for its removal
	Summary  *Summary `json:"summary,omitempty"`  // set by the leader
	Roles    *Roles   `json:"roles,omitempty"`    // set by the leader
}

// Roles is what the leader has decided about its members. It is immutable.
type Roles struct {
	NonVoters []uint64 `json:"non_voters,omitempty"` // those that have caught up, and are not about to be promoted
	Newcomers []uint64 `json:"newcomers,omitempty"`

	// HasUnlisted tells the next leader of an instance that could host a replica, and that a cached list may hide.
	HasUnlisted bool `json:"has_unlisted,omitempty"`
}

// Equal reports whether other, which may be nil, has the same roles.
func (r *Roles) Equal(other *Roles) bool {
	if other == nil || r.HasUnlisted != other.HasUnlisted {
		return false
	}
	return slices.Equal(r.NonVoters, other.NonVoters) && slices.Equal(r.Newcomers, other.Newcomers)
}

// A RaftState is a replica's own view of its cluster.
type RaftState struct {
	Ready  bool              `json:"ready,omitempty"`  // it has caught up, and the cluster's grace period is over
	Quorum bool              `json:"quorum,omitempty"` // every group has a leader that it is in contact with
	Leader uint64            `json:"leader,omitempty"` // of the first group
	Voters map[uint64]string `json:"voters,omitempty"` // of the first group, with their addresses

	// Progress changes while the replica catches up. It is 0 before the replica has opened, and once it is ready.
	Progress uint64 `json:"progress,omitempty"`
}

// A Sighting says how long a member has been listed, and which answer of Discover the member has got.
type Sighting struct {
	Age   time.Duration `json:"age"`
	List  string        `json:"list,omitempty"`
	Ended bool          `json:"ended,omitempty"` // the sender's list shows that the member has ended
}

// A SharedAnswer is an answer of Discover that may take the place of earlier ones. It is immutable.
type SharedAnswer struct {
	From      string   `json:"from"` // the instance that got it
	Addresses []string `json:"addresses"`
	Added     []string `json:"added"`             // those of them that a cached answer may still lack
	Removed   []string `json:"removed,omitempty"` // the other addresses in that instance's recent answers
}
