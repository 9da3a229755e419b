package locktype

import "time"

// A Member is a replica of the cluster, as the log records it.
type Member struct {
	ID        uint64
	Address   string // where the other replicas dial it; empty if this replica does not know it
	Zone      string // its Options.Zone
	Voting    bool   // it has a vote, and counts for a majority
	NonVoting bool   // its Options.NonVoting: it is never given a vote
	MaxLevel  int    // the highest feature level that it supported when this replica last met it; 0 if unknown: see Status.Level

	// Deprecated: Use NonVoting. Only Node.Members sets it.
	NoVote bool
	// Deprecated: Use Status.Groups. Only Node.Members sets it.
	Leader bool
}

// A Step is a completed step in the replacement of a replica, by Admin.ReplaceReplica or by healing.
type Step string

// The steps of ReplaceReplica, in order.
const (
	StepRemoved Step = "removed"  // the dead replica no longer counts for a majority
	StepAdded   Step = "added"    // the new replica is a member without a vote: start it now, with Options.Join
	StepStarted Step = "started"  // the new replica was heard, and is catching up
	StepVotes   Step = "has vote" // the new replica has caught up, and has a vote
)

// A Replacement has the arguments of Admin.ReplaceReplica.
type Replacement struct {
	Dead    uint64 // the member to be replaced
	ID      uint64 // of the new replica; never used before
	Address string // the host:port at which the others dial the new replica

	// OnStep, if not nil, is called once for each step, including steps that an earlier
	// call has completed. It runs in the goroutine of the call.
	OnStep func(Step)
}

// A MemberChange is a change of the members that a replica has seen.
type MemberChange struct {
	At      time.Time // when it was seen here
	Replica uint64
	Address string
	Step    Step // StepAdded, StepRemoved or StepVotes
}
