package discovery

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// This file defines the messages between instances. They travel as JSON between different releases, so their keys must
// not change.

// A Message is a request or its response. At most one of the fields of a request is set.
type Message struct {
	Report           *Report  `json:"report,omitempty"`             // describes the sender; absent from a request with Link, Call or Table
	ListsYou         bool     `json:"lists_you,omitempty"`          // the sender's list names the receiver
	ListsYourCluster bool     `json:"lists_your_cluster,omitempty"` // and most members in the receiver's latest report
	Stalled          bool     `json:"stalled,omitempty"`            // the sender's probe passes, since only silent addresses block a founding
	Promise          *Promise `json:"promise,omitempty"`            // set if the receiver is resuming

	// The fields of a request.
	Proposal   *Proposal       `json:"proposal,omitempty"`
	Invitation *Invitation     `json:"invitation,omitempty"`
	Retire     uint64          `json:"retire,omitempty"`  // the replica that must hand over its duties
	Promote    uint64          `json:"promote,omitempty"` // the replica that must become a voter
	Link       *LinkRequest    `json:"link,omitempty"`    // turns the stream into a client's link
	Call       json.RawMessage `json:"call,omitempty"`    // an administrative call for the receiver's replica
	Table      bool            `json:"table,omitempty"`   // asks for Rows; release 6691710f closes the stream

	// The fields of a response.
	Refusal   string            `json:"refusal,omitempty"`   // why the request was not carried out
	Carryover *backup.Carryover `json:"carryover,omitempty"` // answers an accepted proposal
	Rows      []Row             `json:"rows,omitempty"`
}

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

	// Release 6691710f omits these three.
	Age      time.Duration `json:"age,omitempty"`
	Machine  string        `json:"machine,omitempty"`  // its boot ID
	Resuming bool          `json:"resuming,omitempty"` // it has the replica of a former process, and waits for promises

	// Release 21f55865 omits these too.
	Crashes      int    `json:"crashes,omitempty"`       // see recentCrashesLocked
	Recorded     string `json:"recorded,omitempty"`      // ID of the cluster whose replica it is resuming
	WantsRestore bool   `json:"wants_restore,omitempty"` // it has a backup for the next cluster

	Leaving     bool `json:"leaving,omitempty"`     // the instance is shutting down
	Hurried     bool `json:"hurried,omitempty"`     // its Shutdown is running out of time; release 21f55865 ignores this
	Available   bool `json:"available,omitempty"`   // it would accept an invitation
	CannotFound bool `json:"cannot_host,omitempty"` // it founds no cluster: it has Join, backs off after a failed replica, or defers to an older process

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

	// These fields show that a list is wrong. Release 6691710f omits them, and the clocks.
	Unlisted bool   `json:"unlisted,omitempty"` // its list fails or lacks it
	Rival    string `json:"rival,omitempty"`    // where a rival runs, if its own cluster has not run yet
	Replaced string `json:"replaced,omitempty"` // ID of a cluster that must end, since one with higher tokens has run

	// These fields are only shown to operators. Release 6691710f omits them.
	Label  Label            `json:"label,omitzero"`
	Labels map[uint64]Label `json:"labels,omitempty"` // of the members; set by the leader, and by all while there is none

	// These times are in Unix milliseconds.
	Clock      int64 `json:"clock,omitempty"`       // its wall clock
	AgreedTime int64 `json:"agreed_time,omitempty"` // the time on which most clocks agree, if they do
}

// A Label identifies an instance to operators.
type Label struct {
	Host string `json:"host,omitempty"` // Options.Host, or the hostname
	Key  string `json:"key,omitempty"`  // of its client, whose number would repeat from cluster to cluster
}

func (r *Report) Name() string { return r.Label.At(r.Address) }

// Follows reports whether the instance follows c, which may be nil.
func (r *Report) Follows(c *Cluster) bool { return c.Is(r.Cluster) }

// Hosts reports whether the instance hosts the given replica of c.
func (r *Report) Hosts(c *Cluster, replica uint64) bool {
	return r.Follows(c) && r.Replica != nil && r.Replica.ID == replica
}

// ChecksRivals reports whether the sender is newer than release 6691710f, which lacks the fields about wrong lists.
func (r *Report) ChecksRivals() bool { return r.Clock != 0 }

// NeedsVote reports whether the sender is of release 6691710f, which is ready only once it votes or five others do.
func (r *Report) NeedsVote() bool { return r.Age == 0 }

func (r *Report) HasQuorum() bool { return r.Cluster != nil && r.Replica != nil && r.Replica.Quorum }

// Running reports whether the instance's replica can grant locks.
func (r *Report) Running() bool { return r.HasQuorum() && r.Replica.Ready }

// A Cluster is the result of one founding, with its members as a leader has read them. It is immutable.
type Cluster struct {
	ID      string   `json:"id"`      // random
	Start   int64    `json:"start"`   // end of the grace period, in Unix milliseconds on the median clock
	Version uint64   `json:"version"` // grows with each change of the members
	Members []Member `json:"members"` // of any Raft group, sorted by ID
}

// A Member is a replica of a cluster.
type Member struct {
	ID      uint64 `json:"id"`
	Address string `json:"address"`
	Voting  bool   `json:"voting,omitempty"` // it votes in every Raft group
}

// Voters returns the addresses of the voters by replica ID. c may be nil.
func (c *Cluster) Voters() map[uint64]string {
	voters := make(map[uint64]string)
	if c != nil {
		for _, m := range c.Members {
			if m.Voting {
				voters[m.ID] = m.Address
			}
		}
	}
	return voters
}

// Is reports whether c and other come from the same founding. Either may be nil.
func (c *Cluster) Is(other *Cluster) bool { return c != nil && other != nil && c.ID == other.ID }

func (c *Cluster) HasMember(id uint64) bool {
	return slices.ContainsFunc(c.Members, func(m Member) bool { return m.ID == id })
}

// NewerThan reports whether c was founded after other. The ID breaks a tie.
func (c *Cluster) NewerThan(other *Cluster) bool {
	return c.Start > other.Start || c.Start == other.Start && c.ID > other.ID
}

// A ReplicaState describes a hosted replica.
type ReplicaState struct {
	ID uint64 `json:"id"`
	RaftState
	Retiring bool     `json:"retiring,omitempty"` // it is handing over its duties, or has done so
	Drained  bool     `json:"drained,omitempty"`  // it has handed them over, and waits for its removal
	Summary  *Summary `json:"summary,omitempty"`  // set by the leader
	Roles    *Roles   `json:"roles,omitempty"`    // set by the leader, unless it is of release 6691710f
}

// Roles is what the leader has decided about its members. It is immutable.
type Roles struct {
	NonVoters []uint64 `json:"non_voters,omitempty"` // those that have caught up, and are not about to be promoted
	Newcomers []uint64 `json:"newcomers,omitempty"`
}

func (r *Roles) Equal(other *Roles) bool {
	return other != nil && slices.Equal(r.NonVoters, other.NonVoters) && slices.Equal(r.Newcomers, other.Newcomers)
}

// A RaftState is a replica's own view of its cluster.
type RaftState struct {
	Ready  bool              `json:"ready,omitempty"`  // it has caught up, and the cluster's grace period is over
	Quorum bool              `json:"quorum,omitempty"` // every group has a leader that it is in contact with
	Leader uint64            `json:"leader,omitempty"` // of the first group
	Voters map[uint64]string `json:"voters,omitempty"` // of the first group, with their addresses
}

// A Proposal asks an instance to give up its cluster for a new one.
type Proposal struct {
	Cluster  *Cluster      `json:"cluster"`
	Instance string        `json:"instance"` // Instance and Revision identify the report that the founder has judged
	Revision uint64        `json:"revision"`
	Grace    time.Duration `json:"grace"` // the founder's
}

// A Promise tells a resuming process that the sender agrees to no founding by an answer from before the restart that
// lacks its address.
type Promise struct {
	Instance       string        `json:"instance"`                   // the process to which it is made
	Following      time.Duration `json:"following"`                  // for how long the sender has followed the cluster in its report without a break
	ListIsComplete bool          `json:"list_is_complete,omitempty"` // as far as the sender can tell
}

// An Invitation asks an instance to host a replica that was just added to the cluster in the sender's report.
type Invitation struct {
	Replica uint64      `json:"replica"`
	DiskID  peer.DiskID `json:"disk"` // the log has bound it to the replica ID
}

// A LinkRequest asks for a client's link to the receiver's replica.
type LinkRequest struct {
	Cluster string `json:"cluster"` // ID of the cluster that the sender follows
	Address string `json:"address"` // of the sender
}
