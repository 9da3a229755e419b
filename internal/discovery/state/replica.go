package state

import (
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// ErrAbandoned is why a replica stops when its instance gives up its cluster or its address.
var ErrAbandoned = errors.New("quorumlock: the cluster was given up")

// A Replica is the replica that an instance hosts, from its invitation until it has stopped.
type Replica struct {
	// These two fields never change.
	ID      uint64
	Cluster *report.Cluster // as it was at the invitation

	State     report.ReplicaState // only UpdateReplica changes its RaftState
	updatedAt time.Duration
	stopCause error
}

// StopCause returns why the replica must stop, or nil if it may run. The caller stops the replica.
func (r *Replica) StopCause() error { return r.stopCause }

// Replica returns the hosted replica, or nil. A replica that is still stopping may be of an earlier cluster.
func (s *State) Replica() *Replica { return s.replica }

// RunsReplica reports whether the instance hosts a replica that need not stop.
func (s *State) RunsReplica() bool { return s.replica != nil && s.replica.stopCause == nil }

// ReplicaState describes the replica that the instance hosts in the cluster that it follows, or returns nil.
func (s *State) ReplicaState(now Time) *report.ReplicaState {
	r := s.replica
	switch {
	case s.phase == Proposing: // so that another founder waits for this voter
		return &report.ReplicaState{ID: report.FounderID}
	case r == nil || !r.Cluster.Is(s.Cluster()):
		return nil
	}
	described := r.State
	isOutdated := now.Uptime-r.updatedAt > s.SilenceLimit(now) // a stalled disk can block the updates
	if r.stopCause != nil || isOutdated {
		described.Quorum = false
	}
	return &described
}
