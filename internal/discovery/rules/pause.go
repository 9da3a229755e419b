package rules

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/state"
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
	servesFor := min(s.Times.MaxPause, timeUntilIsolated(s, now))
	next.Isolated = servesFor <= 0
	needsConfirmation := next.ResumedAt != 0 && s.Replica() != nil
	switch {
	case next.Isolated:
		next.ServesUntil = 0
	case !needsConfirmation || hasNoSuccessor(s, now, next.ResumedAt):
		next.ResumedAt = 0
		next.ServesUntil = now.Lease + servesFor
	}
	return next
}

// HasOnlyVote reports whether the hosted replica is the only voter of the instance's cluster.
func HasOnlyVote(s *state.State) bool {
	voters := s.Cluster().Voters()
	return hostsReplica(s) && len(voters) == 1 && voters[s.Replica().ID] == s.Address()
}

// hostsReplica reports whether the instance hosts a replica of the cluster that it follows.
func hostsReplica(s *state.State) bool {
	return s.Replica() != nil && s.Replica().Cluster.Is(s.Cluster())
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
