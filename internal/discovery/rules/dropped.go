package rules

import (
	"math"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// The list may drop replicas that keep their quorum behind a partition. They stop serving within Times.StopTime, and the
// instances on the other side wait for that long. See docs/design/discovery-wrong-lists.md, "A dropped replica".

// noLimit is the time until the isolation of a replica that has no reason to stop.
const noLimit time.Duration = math.MaxInt64

// timeUntilIsolated returns for how long the hosted replica may serve without further news. It is not positive if the
// replica is isolated: the list may have dropped it, and instances that it does not reach may found a cluster.
func timeUntilIsolated(s *state.State, now state.Time) time.Duration {
	if !mayBeReplaced(s) {
		return noLimit
	}
	if hasSignOfDrop(s) && !reachesListed(s, now) {
		return 0
	}
	remaining := s.Times.Confirmation - s.UnconfirmedFor(now)
	if remaining < s.Times.MaxPause && reachesAll(s, now) { // a steady replica skips the walk through the list
		return noLimit
	}
	return remaining
}

// mayBeReplaced reports whether the instance hosts a replica in whose place the others would found a cluster by themselves.
// They cannot while they list this machine under a new address, which responds only once the replica has stopped.
func mayBeReplaced(s *state.State) bool {
	isAboutToMove := s.IsRelisted && s.List.Err == nil
	return hostsReplica(s) && !s.Join && !isAboutToMove
}

// hasSignOfDrop reports whether the replica has reason to stop before its last confirmation has expired. That also helps
// where no instance waits for it.
func hasSignOfDrop(s *state.State) bool {
	l := s.List
	listsOthers := len(l.Addresses) > 1
	isDropped := !l.Has(s.Address()) && l.AskedAt-s.FirstListedAt() >= timing.MaxAnswerAge // an earlier answer may be from before it was listed
	isDisconnected := listsOthers && s.HasLostIP                                           // Docker delists such a container at once
	// Two caches may disagree, so an answer that names it again can be the older one.
	mayBeStale := listsOthers && s.Pause.Isolated && l.AskedAt-s.AbsentAt() < timing.MaxAnswerAge
	return isDropped || isDisconnected || mayBeStale
}

// reachesListed reports whether a listed instance responds. A founding by this list would need that instance.
func reachesListed(s *state.State, now state.Time) bool {
	return slices.ContainsFunc(s.List.Addresses, func(address string) bool { return blocksFounding(s, now, address) })
}

// reachesAll reports whether each listed instance and each member responds, or has said that it shuts down.
func reachesAll(s *state.State, now state.Time) bool {
	for _, address := range listedAndMembers(s) {
		last := s.PeerOrZero(address).Report
		hasLeft := last != nil && last.Leaving && last.Follows(s.Cluster()) // it agrees to no founding
		if !hasLeft && !blocksFounding(s, now, address) {
			return false
		}
	}
	return true
}

// blocksFounding reports whether the instance at address hears of this replica, and has not left its cluster for another.
func blocksFounding(s *state.State, now state.Time, address string) bool {
	r := s.ReportFrom(now, address)
	if r == nil {
		return false
	}
	if s.Pause.Isolated && s.List.Err != nil { // a process without a cluster may have restarted beside a successor
		return r.Follows(s.Cluster())
	}
	return !r.FollowsOtherThan(s.Cluster())
}

// listedAndMembers returns the addresses of the other instances, as far as this instance knows them.
func listedAndMembers(s *state.State) []string {
	addresses := slices.Clone(s.List.Addresses)
	for _, m := range s.Cluster().Members {
		addresses = append(addresses, m.Address)
	}
	// The address of a new member may be unknown.
	return slices.DeleteFunc(addresses, func(address string) bool { return address == s.Address() || address == "" })
}

// IsolationTargets returns the addresses that must respond, or soon must, for the hosted replica to serve. The calls
// begin at the first failed lookup, since only a peer that is called keeps its goodbye.
func IsolationTargets(s *state.State, now state.Time) []string {
	if !mayBeReplaced(s) {
		return nil
	}
	if hasSignOfDrop(s) || s.List.Err != nil || s.UnconfirmedFor(now) >= s.Times.Confirmation/2 {
		return listedAndMembers(s)
	}
	return nil
}

// mayStillServe returns the vanished addresses whose replicas have not had the time to stop.
func mayStillServe(s *state.State, now state.Time) []string {
	return slices.DeleteFunc(s.Vanished(), func(address string) bool {
		since, isMissing := s.MissingSince[address]
		hasHadTime := isMissing && now.Uptime-since >= s.Times.StopTime
		return hasHadTime || isKnownToHaveStopped(s, now, address)
	})
}

// isKnownToHaveStopped reports whether the instance at address has said goodbye, or has moved to another address.
func isKnownToHaveStopped(s *state.State, now state.Time, address string) bool {
	last := s.PeerOrZero(address).Report
	if last == nil {
		return false
	}
	isAfterMove := func(r *report.Report) bool { return r.Instance == last.Instance && r.Seq > last.Seq }
	return last.IsGoodbye() || s.FindReport(now, isAfterMove) != nil
}
