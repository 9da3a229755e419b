package rules

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// WasPaused reports whether so much time has passed since the last check that a new cluster may grant locks by now.
func WasPaused(s *state.State, now state.Time) bool {
	return now.Lease-s.Pause.CheckedAt >= s.Times.MaxPause
}

// DecideServing returns the next state of the guard. The hosted replica may serve for a little less than the shortest
// grace period, unless it is isolated, or a pause was noted and a successor is not ruled out yet.
func DecideServing(s *state.State, now state.Time) state.Pause {
	next := s.Pause
	next.CheckedAt = now.Lease
	if s.Pause.Isolated && s.List.Err == nil { // a list that has only failed must not block it once it reaches its members
		next.ResumedAt = now.Uptime
	}
	next.Isolated = isIsolated(s, now)
	needsConfirmation := next.ResumedAt != 0 && s.Replica() != nil
	switch {
	case next.Isolated:
		next.ServesUntil = 0
	case !needsConfirmation || hasNoSuccessor(s, now, next.ResumedAt):
		next.ResumedAt = 0
		next.ServesUntil = now.Lease + s.Times.MaxPause
	}
	return next
}

// HasOnlyVote reports whether the hosted replica is the only voter of the instance's cluster.
func HasOnlyVote(s *state.State) bool {
	r := s.Replica()
	voters := s.Cluster().Voters()
	hostsReplica := r != nil && r.Cluster.Is(s.Cluster())
	return hostsReplica && len(voters) == 1 && voters[r.ID] == s.Address()
}

// isIsolated reports whether this instance has the only vote, reaches no other, and may have been dropped from the
// list. It keeps its quorum then, while the others may found a cluster.
func isIsolated(s *state.State, now state.Time) bool {
	if s.Join || !HasOnlyVote(s) {
		return false
	}
	l := s.List
	listsOthers := len(l.Addresses) > 1
	isDropped := !l.Has(s.Address()) && l.AskedAt-s.FirstListedAt() >= timing.MaxAnswerAge // an earlier answer may be from before it was listed
	isUnknown := listsOthers && l.Err != nil && now.Uptime-l.AskedAt >= timing.MaxAnswerAge
	isDisconnected := listsOthers && s.HasLostIP // Docker delists such a container at once
	// Two caches may disagree, so an answer that names it again can be the older one.
	mayBeStale := listsOthers && s.Pause.Isolated && l.AskedAt-s.AbsentAt() < timing.MaxAnswerAge
	mayBeUnlisted := isDropped || isUnknown || isDisconnected || mayBeStale
	return mayBeUnlisted && !reachesAnother(s, now)
}

// reachesAnother reports whether a listed instance or a member responds, and follows no other cluster.
func reachesAnother(s *state.State, now state.Time) bool {
	for _, address := range slices.Concat(s.List.Addresses, s.Sightings.Addresses()) {
		if r := s.ReportFrom(now, address); r != nil && !r.FollowsOtherThan(s.Cluster()) {
			return true
		}
	}
	return false
}

// hasNoSuccessor reports whether the list was read and each of its addresses tried after the given uptime, without
// finding a listed rival.
func hasNoSuccessor(s *state.State, now state.Time, since time.Duration) bool {
	wasRead := s.List.AskedAt >= since
	lastAnswerSuffices := s.Join && s.List.Err != nil // with Join, only an operator starts a successor
	if !wasRead && !lastAnswerSuffices {
		return false
	}
	for _, address := range s.List.Addresses {
		if address == s.Address() {
			continue
		}
		p := s.Peers[address]
		r := s.ReportFrom(now, address)
		wasTried := p != nil && p.TriedAt >= since
		showsSuccessor := r != nil && showsListedRival(s, r)
		if !wasTried || showsSuccessor {
			return false
		}
	}
	return true
}
