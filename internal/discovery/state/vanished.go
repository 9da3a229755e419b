package state

import (
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// The list may drop an instance that still runs. This file notes since when a founding has waited for such an instance to
// stop. See docs/design/discovery-wrong-lists.md, "A dropped replica".

// Vanished returns the addresses that the list lacks, and at which a replica may have been running, sorted. Those are the
// known members, and the instances that were listed beside the last quorum, since its leader may have invited them.
func (s *State) Vanished() []string {
	addresses := slices.Concat(s.Sightings.Addresses(), s.listedWithQuorum)
	addresses = slices.DeleteFunc(addresses, func(address string) bool {
		return address == s.address || address == s.leftAddress || s.List.Has(address)
	})
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// updateMissing takes in the latest answer. An answer that may be older than a member begins no wait, since the list may
// drop that member later.
func (s *State) updateMissing(now Time) {
	missing := s.Vanished()
	if len(missing) > 0 {
		hidden := slices.Concat(s.Sightings.HiddenBy(s.List), s.Recent.HiddenBy(s.List))
		missing = slices.DeleteFunc(missing, func(address string) bool { return slices.Contains(hidden, address) })
	}
	maps.DeleteFunc(s.MissingSince, func(address string, _ time.Duration) bool { return !slices.Contains(missing, address) })
	for _, address := range missing {
		if _, isWaiting := s.MissingSince[address]; !isWaiting {
			s.MissingSince[address] = now.Uptime
		}
	}
}

// restartWaitFor takes in a report. A dropped replica serves for as long as it reaches all instances. The sender may also
// be of another deployment that has reused the address, and must then not block a founding for good.
func (s *State) restartWaitFor(now Time, r *report.Report) {
	if _, isWaiting := s.MissingSince[r.Address]; isWaiting && s.Sightings.Knows(r.Cluster) {
		s.MissingSince[r.Address] = now.Uptime
	}
}
