package discovery

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file weighs the evidence that the list is wrong. See docs/design/discovery.md, "When the list is wrong".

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

// MayFollow reports whether the cluster in r is of the deployment that l describes. A single address proves nothing
// while a cache may explain that the lists differ.
func MayFollow(r *report.Report, l *list.List, listsUs bool) bool {
	listEachOther := listsUs && l.Has(r.Address)
	if !listEachOther || !isListed(r, l) {
		return false
	}
	hasSameList := r.List == l.Digest
	hasSeveralMembers := len(r.Cluster.Members) > 1
	cachesHaveExpired := l.Settled(timing.MaxAnswerAge)
	return hasSameList || hasSeveralMembers || cachesHaveExpired
}

// mayMerge reports whether the cluster in r and this instance's list each other.
func mayMerge(s *state.State, r *report.Report) bool {
	sender := s.Peers[r.Address]
	listEachOther := sender.ListsUs && sender.ListsOurCluster && isListed(r, s.List)
	if len(s.Cluster().Members) == 1 {
		return listEachOther && MayFollow(r, s.List, sender.ListsUs)
	}
	return listEachOther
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
	return wasListed || r.Unlisted || !l.Settled(timing.MaxAnswerAge+timing.ListMemory)
}

// ShowsRival reports whether the sender of r is in contact with a running cluster other than this instance's.
func ShowsRival(s *state.State, r *report.Report) bool {
	heardQuorumLately := r.Cluster != nil && r.Cluster.Version > 0 && r.Quiet < s.Times.Settle
	inContact := r.Running() || heardQuorumLately
	return inContact && !r.Follows(s.Cluster())
}

// IsRivalHost reports whether the sender of r runs a replica of a rival. The sender may fall silent, and a cached answer
// from before its start would then hide it. So the sender counts as if it had got a promise at its start.
func IsRivalHost(s *state.State, now state.Time, r *report.Report) bool {
	return !r.Follows(s.Cluster()) && r.Running() && mayBelong(s, now, r)
}

// noteRivalHostLocked remembers the sender of r while it runs a replica of a rival.
func (in *Instance) noteRivalHostLocked(now state.Time, r *report.Report) {
	switch s := in.state; {
	case IsRivalHost(s, now, r):
		s.RivalHosts.Add(r.Address, now.Uptime-r.Uptime)
	case r.Follows(s.Cluster()): // the sightings have its replica
		delete(s.RivalHosts, r.Address)
	}
}

// rivalAddress returns an address at which a rival of this deployment runs while this instance's cluster has not run
// yet, or "".
func rivalAddress(s *state.State, now state.Time) string {
	if s.Cluster() == nil || s.IsEstablished() {
		return ""
	}
	showsRival := func(r *report.Report) bool {
		isRecent := s.Peers[r.Address].HeardAt > s.FollowedSince() // an earlier report may show the cluster that has ended since
		return isRecent && ShowsRival(s, r) && mayBelong(s, now, r)
	}
	if r := s.FindReport(now, showsRival); r != nil {
		return r.Address
	}
	return ""
}

// A Yield is what an instance does about its own cluster after another instance's report.
type Yield int

const (
	KeepCluster     Yield = iota
	AbandonReplaced       // another cluster has replaced it
	AbandonUnlisted       // the list names another running cluster in its place
	StopFounding          // it has not run yet, and must not run beside a rival
)

// DecideYield tells whether r, the latest report of another instance, shows that this instance's cluster must not run.
func DecideYield(s *state.State, now state.Time, r *report.Report) Yield {
	own := s.Cluster()
	switch {
	case own == nil:
	case r.Replaced == own.ID:
		return AbandonReplaced
	case isStartingCluster(s):
		followerSeesRival := r.Follows(own) && r.Rival != ""
		hostsLaterCluster := r.HasQuorum() && r.Cluster.NewerThan(own) // its grace period may end at about the same time
		isRival := (ShowsRival(s, r) || hostsLaterCluster) && mayBelong(s, now, r)
		if followerSeesRival || isRival {
			return StopFounding
		}
	case s.IsEstablished():
		ownMayBeListed := MostMembers(own, func(address string) bool { return mayBeListed(s, address) })
		if showsListedRival(s, r) && !ownMayBeListed {
			return AbandonUnlisted
		}
	}
	return KeepCluster
}

// showsListedRival reports whether the sender of r is in contact with a rival whose members the list names.
func showsListedRival(s *state.State, r *report.Report) bool {
	return ShowsRival(s, r) && isListed(r, s.List)
}

// yieldLocked gives up this instance's cluster if r, the latest report of another instance, shows that it must not run.
func (in *Instance) yieldLocked(now state.Time, r *report.Report) {
	warn := func(message string) { in.Log.Warn(message, "address", r.Address, "instance", r.Name()) }
	switch DecideYield(in.state, now, r) {
	case KeepCluster:
		return
	case AbandonReplaced:
		warn(replacedCluster)
		in.state.NoteReplaced(now, in.state.Cluster())
	case AbandonUnlisted:
		warn("the list names another cluster in place of this instance's: giving up its locks")
		in.state.Abandon(now)
	case StopFounding:
		warn("another cluster is running: giving up the new one")
		in.state.StopFounding()
	}
	in.applyStateLocked()
}

// mayBeListed reports whether the list names the member at address, or may be a cached answer from before its start.
func mayBeListed(s *state.State, address string) bool {
	return s.List.Has(address) || !s.Sightings.HasOlder(address, s.List.AskedAt-timing.MaxAnswerAge)
}

// delistedLocked returns the addresses that have left the list and are due for an exchange. Those that fail are tried
// less often, since most have ended.
func (in *Instance) delistedLocked() []string {
	return slices.DeleteFunc(in.state.List.Remembered(), func(address string) bool {
		c := in.contacts[address]
		hasJustFailed := c != nil && c.Err != nil && in.Uptime()-c.calledAt < in.times.Unit
		return in.state.List.Has(address) || hasJustFailed
	})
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
		if isRunning || !hasReportedLately {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// rivalWarningLocked says that a running cluster has met a rival, or returns "".
func (in *Instance) rivalWarningLocked() string {
	if !in.state.IsEstablished() || !in.hasLeaderLocked() {
		return ""
	}
	r := in.state.FindReport(in.now(), func(r *report.Report) bool {
		return ShowsRival(in.state, r) && (in.state.List.Has(r.Address) || in.contacts[r.Address].ListsUs)
	})
	if r == nil {
		return ""
	}
	return health.Advise("another cluster is running at "+r.Name()+", and does not share these locks",
		"If it belongs to this deployment, make the discovery list include all instances. Otherwise give each deployment its own Options.Cluster")
}
