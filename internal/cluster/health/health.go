// Package health turns what a process observes into a level and a cause, and words both for the operator.
//
// Assess is pure. No lock depends on it, but probes and alerts do.
package health

import (
	"cmp"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/locktype"
)

// An Observation is what a process knows at one moment.
type Observation struct {
	Deployment         raft.Deployment
	Now                time.Time
	UnreachableTimeout time.Duration

	Err     error         // why the node has stopped
	Ready   bool          // it has finished starting
	Silence time.Duration // the time since it was last in contact with a quorum

	Link   uint64 // the replica that a client is connected to
	Outage string // what a client has last heard of an outage

	Replica  *Replica  // nil for a client
	Instance *Instance // set for the client of an instance
}

// A Cause is the reason for a level. It decides the operator's next step.
type Cause int

// The causes.
const (
	None          Cause = iota
	VotersMissing       // the others are still a quorum
	QuorumLost          // too few voters are reachable
	DisksLost           // and some of them have come back with empty directories
	NoLeader            // enough voters are reachable, but no leader answers
	DiskStalled         // a write of this replica hangs
	Joining             // the process is connecting, catching up or being promoted
	NotAdded            // the replica waits for AddReplica or ReplaceReplica
	GracePeriod         // a new cluster waits for the leases of an earlier one
	NoReplica           // no replica serves the client
	Stopped             // see Observation.Err

	// The remaining causes are those of an instance.
	NoCluster  // a founding waits for the other instances
	BadList    // the list fails, lacks this instance, or differs from the others'
	Mismatch   // the options of the instances differ
	NoFounder  // this instance has Join
	CannotHost // its replica has failed

	TooFewVoters // all voters respond, but the listed instances allow more
)

// A Report is the health of a process, with its cause.
type Report struct {
	locktype.Health
	Cause Cause

	deployment raft.Deployment
	err        error
}

// Assess returns the health of the process that has observed o.
func Assess(o Observation) (r Report) {
	switch {
	case o.Replica != nil:
		r = o.Replica.assess(&o)
	case o.Instance != nil:
		r = o.Instance.assess(&o)
	default:
		r = assessClient(&o)
	}
	r.WantedVoters = max(r.WantedVoters, r.Voters)
	if r.deployment, r.err = o.Deployment, o.Err; o.Err != nil {
		r.set(locktype.HealthFailed, Stopped, o.Err.Error())
		r.Spare = 0
	}
	return r
}

// NoReplicaText is the summary of a client that has heard no reason for an outage.
const NoReplicaText = "no replica responds to this client"

// assessClient goes by silence alone, since a client does not know the voters.
func assessClient(o *Observation) (r Report) {
	switch outage := cmp.Or(o.Outage, NoReplicaText); {
	case !o.Ready:
		r.set(locktype.HealthStarting, Joining, outage)
	case o.Silence >= o.UnreachableTimeout:
		r.set(locktype.HealthNoMajority, NoReplica, outage)
		r.Since = o.Now.Add(-o.Silence)
	default:
		r.set(locktype.HealthOK, None, fmt.Sprintf("connected to replica %d", o.Link))
	}
	return r
}

func (r *Report) set(level locktype.HealthLevel, cause Cause, summary string) {
	if r.Level, r.Cause, r.Summary = level, cause, summary; level == locktype.HealthStarting {
		r.Since = time.Time{}
	}
}

// CanLock reports whether the level allows locks to be granted.
func (r Report) CanLock() bool { return r.Cause == None || r.LacksVoters() }

// LacksVoters reports whether the cluster has a quorum, but survives fewer failures than it should.
func (r Report) LacksVoters() bool { return r.Cause == VotersMissing || r.Cause == TooFewVoters }

// AfterQuorumCheck returns the report, corrected by the result of a read. That can fail before the process notices a loss.
func (r Report) AfterQuorumCheck(err error) Report {
	switch {
	case err == nil:
	case r.CanLock():
		r.set(locktype.HealthNoMajority, NoLeader, err.Error())
	case r.Level == locktype.HealthNoMajority:
		r.Summary = err.Error() // it names the groups
	}
	return r
}

func (r *Report) markUnreachable(err error, matches func(locktype.ReplicaHealth) bool) {
	for i, v := range r.Replicas {
		if v.Reachable && matches(v) {
			r.Replicas[i].Reachable, r.Replicas[i].Err = false, cmp.Or(err, v.Err)
			r.Reachable, r.Spare = r.Reachable-1, max(r.Spare-1, 0)
		}
	}
}
