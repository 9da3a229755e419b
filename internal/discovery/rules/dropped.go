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
	return !slices.ContainsFunc(ListedAndMembers(s), func(address string) bool {
		return !hasLeft(s, address) && !blocksFounding(s, now, address)
	})
}

// hasLeft reports whether the instance at address has reported its Shutdown, and so agrees to no founding.
func hasLeft(s *state.State, address string) bool {
	last := s.PeerOrZero(address).Report
	return last != nil && last.ShutsDown() && last.Follows(s.Cluster())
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

// ListedAndMembers returns the addresses of the other instances, as far as this instance knows them, sorted.
func ListedAndMembers(s *state.State) []string {
	addresses := slices.Clone(s.List.Addresses)
	if c := s.Cluster(); c != nil {
		for _, m := range c.Members {
			addresses = append(addresses, m.Address)
		}
	}
	slices.Sort(addresses)
	// The address of a new member may be unknown.
	return slices.DeleteFunc(slices.Compact(addresses), func(address string) bool { return address == s.Address() || address == "" })
}

// IsolationTargets returns the addresses that must respond, or soon must, for the hosted replica to serve. An instance
// that has left is called while it is listed. That keeps its last report, until a new process responds at its address.
func IsolationTargets(s *state.State, now state.Time) (targets []string) {
	if mayBeReplaced(s) && (hasSignOfDrop(s) || s.List.Err != nil || s.UnconfirmedFor(now) >= s.Times.Confirmation/2) {
		return ListedAndMembers(s)
	}
	for address := range s.Peers {
		if !s.Join && hasLeft(s, address) && s.List.Has(address) {
			targets = append(targets, address)
		}
	}
	slices.Sort(targets)
	return targets
}

// mayStillServe returns the vanished addresses whose replicas have not had the time to stop.
func mayStillServe(s *state.State, now state.Time) []string {
	return slices.DeleteFunc(s.Vanished(), func(address string) bool { return hasStopped(s, now, address) })
}

// waitsToPassOn returns Report.Awaits. It includes a silent member that is still listed, since the list may drop it later.
func waitsToPassOn(s *state.State, now state.Time) (awaits map[string]time.Duration) {
	for _, address := range s.Hosts() {
		// An instance without a cluster may not call the address at all.
		isSilent := s.PeerOrZero(address).Err != nil || (s.Cluster() == nil && s.ReportFrom(now, address) == nil)
		if (s.List.Has(address) && !isSilent) || address == "" || hasStopped(s, now, address) {
			continue
		}
		if awaits == nil {
			awaits = make(map[string]time.Duration)
		}
		awaits[address] = 0
		if w, isWaiting := s.Waits[address]; isWaiting {
			awaits[address] = max(s.List.AskedAt-w.WatchedSince, 0)
		}
	}
	return awaits
}

// hasStopped reports whether the instance at address has shut down, has moved, or has been missing for long enough.
func hasStopped(s *state.State, now state.Time, address string) bool {
	if at, isKnown := s.EndsBy(address); isKnown && at <= now.Uptime {
		return true
	}
	last := s.PeerOrZero(address).Report
	isAfterMove := func(r *report.Report) bool { return r.Instance == last.Instance && r.Seq > last.Seq }
	if last != nil && s.FindReport(now, isAfterMove) != nil {
		return true
	}
	w, isWaiting := s.Waits[address]
	if !isWaiting || now.Uptime-w.Since < s.Times.StopTime {
		return false
	}
	// A process in a crash loop never watches the list for long enough.
	hasWatched := func(r *report.Report) bool {
		return s.List.Has(r.Address) && r.List == s.List.Digest && r.ListUnchangedFor >= s.Times.StopTime
	}
	return s.List.AskedAt-w.WatchedSince >= s.Times.StopTime || s.FindReport(now, hasWatched) != nil
}
