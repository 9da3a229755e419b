package locktype

import "time"

// A Member is a replica of the cluster, as the log records it.
type Member struct {
	ID        uint64
	Address   string // address that the other replicas dial; empty if this replica does not know it
	Zone      string // its Options.Zone
	Voting    bool   // whether it is a voter and counts toward the quorum
	NonVoting bool   // its Options.NonVoting: it is never promoted to voter
	MaxLevel  int    // highest feature level (format version) that it supported at its last handshake with this replica, or 0 if unknown

	// Deprecated: Use NonVoting. Only Node.Members sets it.
	NoVote bool
	// Deprecated: Use Status.Groups. Only Node.Members sets it.
	Leader bool
}

// A Step is a completed step in the replacement of a replica, by Admin.ReplaceReplica or by healing (the automatic
// replacement of a replica that lost its disk).
type Step string

// The steps of ReplaceReplica, in order.
const (
	StepRemoved Step = "removed"  // the dead replica no longer counts toward the quorum
	StepAdded   Step = "added"    // the new replica is a non-voting member: start it now, with Options.Join
	StepStarted Step = "started"  // the new replica has connected and is catching up
	StepVotes   Step = "has vote" // the new replica has caught up and is a voter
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
