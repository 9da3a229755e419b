package locktype

import "time"

// A Member is a replica of the cluster, as the log records it. A member that is neither Voting nor NonVoting awaits
// promotion to voter. With Options.Discover, that lasts until its vote is needed.
type Member struct {
	ID        uint64
	Address   string // address that the other replicas dial; empty if this replica does not know it
	Zone      string // its Options.Zone
	Voting    bool   // it is a voter now, and counts toward the quorum
	NonVoting bool   // it is configured never to become a voter (Options.NonVoting)
	MaxLevel  int    // highest feature level (format version) that it supported at its last handshake with this replica, or 0 if unknown
}

// A Step is a completed step in the replacement of a replica, by Admin.ReplaceReplica or by healing (the automatic
// replacement of a replica that lost its disk). In a MemberChange it is the kind of any membership change.
type Step string

// The steps of ReplaceReplica, in order.
const (
	StepRemoved Step = "removed"  // the dead replica no longer counts toward the quorum
	StepAdded   Step = "added"    // the new replica is a member, but not a voter yet: start it now, with Options.Join
	StepStarted Step = "started"  // the new replica has connected and is catching up
	StepVotes   Step = "has vote" // the new replica has caught up and was promoted to voter
)

// A Replacement holds the arguments of Admin.ReplaceReplica.
type Replacement struct {
	Dead    uint64 // the member to be replaced
	ID      uint64 // ID of the new replica, which must never have been used
	Address string // the host:port at which the others dial the new replica

	// OnStep, if not nil, is called once for each step, including steps that an earlier call has completed. It runs in
	// the caller's goroutine.
	OnStep func(Step)
}

// A MemberChange is a membership change that a replica has observed.
type MemberChange struct {
	At      time.Time // when this replica observed it
	Replica uint64    // ID of the replica that the change concerns
	Address string    // address of that replica
	Step    Step      // StepAdded, StepRemoved or StepVotes
}
