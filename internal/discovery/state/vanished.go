package state

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// The list may drop an instance that still runs. This file notes since when a founding has waited for such an instance to
// stop. See docs/design/discovery-wrong-lists.md, "A dropped replica".

// A Wait is the time for which an address has been missing from the list. Its fields are uptimes, and may be negative.
type Wait struct {
	Since time.Duration // no answer has named the address since, and no replica has reported from there
	// WatchedSince is like Since, but leaves out the time without answers, in which the list may have named the address.
	WatchedSince time.Duration
}

func waitFrom(at time.Duration) Wait { return Wait{Since: at, WatchedSince: at} }

// Hosts returns the addresses of the known members, and those that other instances have passed on, sorted.
func (s *State) Hosts() []string { return s.others(s.Sightings.Addresses(), s.inherited) }

// Inherited returns the addresses that other instances have passed on.
func (s *State) Inherited() []string { return s.others(s.inherited) }

// AddInherited takes in an address that was passed on to the former process.
func (s *State) AddInherited(address string) { s.inherited = append(s.inherited, address) }

// Vanished returns the addresses that the list lacks, and at which a replica may have been running, sorted. Those are the
// Hosts, and the instances that were listed beside the last quorum, since its leader may have invited them.
func (s *State) Vanished() []string {
	return slices.DeleteFunc(s.others(s.Hosts(), s.listedWithQuorum), s.List.Has)
}

// others returns the distinct addresses that are not this instance's, sorted.
func (s *State) others(lists ...[]string) []string {
	addresses := slices.DeleteFunc(slices.Concat(lists...), func(address string) bool {
		return address == s.address || address == s.leftAddress
	})
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// ListUnchangedFor returns for how long the instance has kept getting the same answer.
func (s *State) ListUnchangedFor() time.Duration { return max(s.List.AskedAt-s.listUnchangedSince, 0) }

// EndsBy returns the uptime by which the instance at address has stopped serving, if it has reported its Shutdown.
func (s *State) EndsBy(address string) (at time.Duration, isKnown bool) {
	p := s.PeerOrZero(address)
	switch {
	case p.Report == nil:
		at, isKnown = s.RecordedEnds[address]
		return at, isKnown
	case p.Report.Goodbye:
		return p.HeardAt, true
	}
	return p.HeardAt + s.Times.Stuck + s.Times.Notice, p.Report.ShutsDown() // a handover takes no longer
}

// updateWaits takes in the latest answer. An answer that may be older than a member begins no wait, since the list may
// drop that member later.
func (s *State) updateWaits(now Time, hasChanged bool) {
	followsGap := now.Lease-cmp.Or(s.answeredAt, now.Lease-now.Uptime) > timing.MaxAnswerAge // of failed lookups, or a pause
	s.answeredAt = now.Lease
	if hasChanged || followsGap {
		s.listUnchangedSince = now.Uptime
	}
	maps.DeleteFunc(s.RecordedEnds, func(address string, _ time.Duration) bool { return s.List.Has(address) }) // it may have started again

	missing := s.Vanished()
	if len(missing) > 0 {
		hidden := slices.Concat(s.Sightings.HiddenBy(s.List), s.Recent.HiddenBy(s.List))
		missing = slices.DeleteFunc(missing, func(address string) bool { return slices.Contains(hidden, address) })
	}
	maps.DeleteFunc(s.Waits, func(address string, _ Wait) bool { return !slices.Contains(missing, address) })
	for _, address := range missing {
		if w, isWaiting := s.Waits[address]; !isWaiting {
			s.Waits[address] = waitFrom(now.Uptime)
		} else if followsGap {
			s.Waits[address] = Wait{Since: w.Since, WatchedSince: now.Uptime}
		}
	}
}

// restartWaitFor takes in a report. A dropped replica serves for as long as it reaches all instances. The sender may also
// be of another deployment that has reused the address, and must then not block a founding for good.
func (s *State) restartWaitFor(now Time, r *report.Report) {
	delete(s.RecordedEnds, r.Address)
	if _, isWaiting := s.Waits[r.Address]; isWaiting && s.Sightings.Knows(r.Cluster) {
		s.Waits[r.Address] = waitFrom(now.Uptime)
	}
}

// inheritWaits takes in a report, since its sender may be replaced before its waits end. Only a sender with a cluster can
// prolong a wait, and that sender inherits none. So instances cannot prolong each other's waits for good.
func (s *State) inheritWaits(now Time, r *report.Report) {
	if s.Cluster() != nil || !s.List.Has(r.Address) {
		return
	}
	for address, waited := range r.Awaits {
		isNew := !slices.Contains(s.Hosts(), address)
		if isNew && address != s.address && address != s.leftAddress {
			s.inherited = append(s.inherited, address)
		}
		next := waitFrom(now.Uptime - waited)
		if r.Cluster == nil { // both may be in a crash loop, and then rely on a third instance that has watched the list
			next.Since -= s.Times.StopTime
		}
		w, isWaiting := s.Waits[address]
		prolongs := isWaiting && r.Cluster != nil && next.WatchedSince > w.WatchedSince
		if (isNew || prolongs) && !s.List.Has(address) {
			s.Waits[address] = next
		}
	}
}
