// Package health derives the health of a cluster from the reachability of its voters, and logs changes in that health.
package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/locktype"
)

// Assess computes the cluster's health from the state of its voters. ready is true once this process can serve lock
// calls. leaderless is true if it has had no leader for too long, and leaderLostAt is when it lost the leader.
func Assess(voters []locktype.ReplicaHealth, ready, leaderless bool, leaderLostAt, now time.Time) locktype.Health {
	lost := slices.DeleteFunc(slices.Clone(voters), func(r locktype.ReplicaHealth) bool { return r.Reachable })
	slices.SortStableFunc(lost, func(a, b locktype.ReplicaHealth) int { return a.LastContact.Compare(b.LastContact) })
	h := locktype.Health{Replicas: voters, Voters: len(voters), Reachable: len(voters) - len(lost)}
	quorum := min(h.Voters/2+1, h.Voters)
	h.Spare = max(h.Reachable-quorum, 0) // how many more voters may fail
	h.Summary = fmt.Sprintf("%d of %d voters reachable", h.Reachable, h.Voters)
	suffix := fmt.Sprintf(", the cluster tolerates %d more failures", h.Spare)
	switch h.Spare {
	case 0:
		suffix = ", one more failure loses quorum"
	case 1:
		suffix = ", the cluster tolerates one more failure"
	}
	switch {
	case !ready && (!leaderless || h.Voters == 0):
		h.Level, suffix = locktype.HealthStarting, ""
	case h.Reachable < quorum:
		h.Level, h.Since, suffix = locktype.HealthNoMajority, lost[h.Voters-quorum].LastContact, ""
	case leaderless: // no lock can be granted, so this has the same level as a lost quorum
		h.Level, h.Since, suffix = locktype.HealthNoMajority, leaderLostAt, ", but no leader answers"
	case len(lost) == 0:
		h.Level = locktype.HealthOK
	case h.Spare > 0:
		h.Level, h.Since = locktype.HealthDegraded, lost[0].LastContact
	default:
		h.Level, h.Since = locktype.HealthCritical, lost[h.Voters-quorum-1].LastContact
	}
	h.Summary += suffix
	for _, r := range lost {
		h.Summary += "; " + describeLost(&r, now)
	}
	return h
}

// describeLost describes an unreachable replica for the health summary.
func describeLost(r *locktype.ReplicaHealth, now time.Time) string {
	text := fmt.Sprintf("replica %d at %s", r.ID, peer.Printable(r.Address))
	switch ago := now.Sub(r.LastContact).Round(time.Second); {
	case r.LastContact.IsZero() && r.Err == nil:
		text += " not seen yet"
	case !r.LastContact.IsZero() && ago > 0:
		text += fmt.Sprintf(" unreachable for %v", ago)
	}
	if r.Err != nil {
		text += ": " + peer.Printable(r.Err.Error())
	}
	return text
}
