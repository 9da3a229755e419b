package rules

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// countMembers returns how many of the members of c match, and how many there are. c may be nil. Non-voters count, since
// the address of an only voter proves little.
func countMembers(c *report.Cluster, match func(address string) bool) (matching, all int) {
	if c == nil {
		return 0, 0
	}
	for _, m := range c.Members {
		if match(m.Address) {
			matching++
		}
	}
	return matching, len(c.Members)
}

// MostMembers reports whether over half of the members of c match. c may be nil.
func MostMembers(c *report.Cluster, match func(address string) bool) bool {
	matching, all := countMembers(c, match)
	return 2*matching > all
}

// isListed reports whether l names the cluster in r: all its members or, if the sender has the same list, most of them.
// Fewer may be addresses that have passed to another deployment.
func isListed(r *report.Report, l *list.List) bool {
	named, all := countMembers(r.Cluster, l.Has)
	namesMost := 2*named > all
	hasSameList := r.List == l.Digest
	return namesMost && (named == all || hasSameList)
}

// mayBeListed reports whether the list names the member at address, or may be a cached answer from before it was listed.
func mayBeListed(s *state.State, address string) bool {
	return s.List.Has(address) || !s.Sightings.HasOlder(address, s.List.AskedAt-timing.MaxAnswerAge)
}

// mayBelong reports whether the sender of r, its latest report, may be of this deployment.
func mayBelong(s *state.State, now state.Time, r *report.Report) bool {
	l := s.List
	namedAt, wasNamed := l.NamedAt(r.Address)
	wasNamedLately := wasNamed && l.AskedAt-namedAt <= timing.ListMemory
	switch {
	case s.Peers[r.Address].ListsUs, s.Sightings.Knows(r.Cluster), wasNamedLately:
		return true
	case !wasNamed || !MostMembers(r.Cluster, l.WasNamed):
		return false
	}
	// The addresses may have passed to another deployment. Then the process is newer than the answers that named it,
	// and has a list of its own, which lacks this instance for longer than a cache would.
	startedAt := now.Uptime - s.Peers[r.Address].Uptime(now)
	wasListed := namedAt-startedAt >= timing.MaxAnswerAge && !s.Sightings.HasOlder(r.Address, startedAt) // a dead member may stay listed
	return wasListed || r.Unlisted || !l.Settled(timing.ListsConverged)
}

// ForgettableAddresses returns the addresses that have left the list, unless a cluster may still run there.
func ForgettableAddresses(s *state.State, now state.Time) (addresses []string) {
	isRunning := s.HasLeader(now) && s.IsEstablished()
	memory := timing.OutageMemory
	if isRunning {
		memory = timing.ListMemory
	}
	for _, address := range s.List.Remembered() {
		namedAt, _ := s.List.NamedAt(address)
		wasNamedLately := s.List.AskedAt-namedAt <= memory
		if wasNamedLately || slices.Contains(s.Sightings.Addresses(), address) {
			continue
		}
		p := s.Peers[address]
		hasReportedLately := p != nil && p.Report != nil && now.Uptime-p.HeardAt <= memory
		mayRunCluster := hasReportedLately || slices.Contains(s.Older(now), address)
		if isRunning || !mayRunCluster {
			addresses = append(addresses, address)
		}
	}
	return addresses
}
