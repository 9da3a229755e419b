package state

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
)

// A Resumption is a recorded replica that waits for proof that its cluster was not replaced.
type Resumption struct {
	*record.Replica
	AdoptAfter time.Duration // from then on it gives way to its cluster, which runs without it; 0 until that cluster is seen
	ListedAt   time.Duration // from then on the instance could ask the listed addresses; 0 before
}

// Gap returns the time since the replica last ran. The wall clock also counts while a virtual machine is frozen.
func (r *Resumption) Gap(now Time) time.Duration {
	return max((now.Lease - r.LeaseClock).Abs(), now.Wall.Sub(time.UnixMilli(r.Clock)))
}

// Resumption returns the replica of the former process in the phase Resuming, and otherwise nil.
func (s *State) Resumption() *Resumption { return s.resumption }

// InheritListing continues the listing of the former process, which may be nil. It reports whether only a new network
// namespace has prevented that.
func (s *State) InheritListing(former *record.Listing) (hasNewNamespace bool) {
	wasUnlisted := s.List.Addresses != nil // an earlier answer has not given this process its address
	if former == nil || !s.StaysListed || wasUnlisted {
		return false
	}
	if former.NetNamespace != s.NetNamespace {
		return true
	}
	s.Listing = former
	return false
}

// updateListing takes in the latest answer.
func (s *State) updateListing(now Time) {
	switch {
	case !s.List.Has(s.address):
		s.Listing = nil
	case s.Listing == nil && s.StaysListed && s.NetNamespace != 0:
		s.Listing = &record.Listing{NetNamespace: s.NetNamespace, Since: now.Lease}
	}
}
