package rules

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// Founder returns the address of the instance that should found a cluster: the lowest listed address that is not known
// to be unable to. Instances may disagree on it, which only delays a founding. The list must not be empty.
func Founder(s *state.State, now state.Time) string {
	// While instances come and go, one that shares its answer is old, and so likelier to outlast the grace period. The
	// lowest address first tells them of each other.
	if l := s.List; l.Has(l.SharedBy) && l.Settled(s.Times.Unit) {
		return l.SharedBy
	}
	for _, address := range s.List.Addresses {
		r := s.ReportFrom(now, address)
		isUnable := r != nil && r.CannotFound
		if address == s.Address() {
			isUnable = cannotFound(s, now)
		}
		if !isUnable {
			return address
		}
	}
	return s.List.Addresses[0]
}

// cannotFound returns the field CannotFound of the instance's report.
func cannotFound(s *state.State, now state.Time) bool {
	return s.Join || now.Uptime < s.HostAfter || defersFounding(s, now)
}

// defersFounding reports whether this process leaves a founding to one that is less likely to crash. A cluster
// ends if its founder crashes in the grace period. Without a volume, only the uptime gives a crash loop away.
func defersFounding(s *state.State, now state.Time) bool {
	// Every instance calls the addresses before the founder, so the founder must be among the first.
	first := s.List.Addresses[:min(len(s.List.Addresses), limits.MaxVoters)]
	isInCrashLoop := s.IsInCrashLoop(now)
	isProven := now.Uptime >= timing.ProvenAge && !isInCrashLoop
	if isProven || s.HasLeader(now) || !slices.Contains(first, s.Address()) {
		return false
	}
	ownSeniority := seniority(s, now.Uptime, s.RecentCrashes(now))
	for _, address := range first {
		r := s.ReportFrom(now, address)
		if r == nil || r.CannotFound {
			continue
		}
		isHealthier := isInCrashLoop && !r.InCrashLoop
		isAsHealthy := isInCrashLoop == r.InCrashLoop
		isOlder := seniority(s, s.Peers[address].Uptime(now), r.Crashes)-ownSeniority > s.Times.Settle
		if isHealthier || (isAsHealthy && isOlder) {
			return true
		}
	}
	return false
}

// seniority returns the uptime by which a process ranks as a founder.
func seniority(s *state.State, uptime time.Duration, recentCrashes int) time.Duration {
	if recentCrashes > 0 {
		return uptime - s.Times.CrashPenalty
	}
	return uptime
}

// IsFounder reports whether it falls to this instance to found a cluster.
func IsFounder(s *state.State, now state.Time) bool {
	return !s.Join && s.List.Has(s.Address()) && Founder(s, now) == s.Address()
}
