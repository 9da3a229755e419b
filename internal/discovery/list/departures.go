package list

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// A member that the list lacks may have ended, or may be newer than the answer. This file tells the two apart. See
// docs/design/discovery.md, "When a member has left the list".

// A memberKey identifies a member among those of all clusters.
type memberKey struct {
	cluster string
	replica uint64
}

// A sighting is what an instance knows about the time since which a member has been listed.
type sighting struct {
	cluster *report.Cluster
	address string
	since   time.Duration // an uptime of this instance at which the list had named the member; may be negative
	digest  string        // of the latest answer that the member itself is known to have got
	answer  []string      // the first such answer that this instance has got too, or nil
	endedIn string        // digest of an answer that another instance knows to be from after the member's end

	hasReported bool          // the member itself has told this instance its age
	latestSince time.Duration // like since, for the newest process of the member that has done so

	isFromRecord bool // only a former process has seen the member
	mayFound     bool // the member has reported that it could found a cluster
}

// hasResumed reports whether a later process runs the member than the process that since is about. Reports of other
// instances cannot show that, and a wrong list may have kept the later process from asking for a promise.
func (s *sighting) hasResumed() bool {
	return s.hasReported && s.latestSince-s.since > timing.ReportDelay
}

// listedAt returns a time at which the list had named the newest known process of the member.
func (s *sighting) listedAt() time.Duration {
	if s.hasResumed() {
		return s.latestSince
	}
	return s.since
}

// hasDeparted reports whether l, which lacks the member, was made after the member was first listed. The member has
// then ended, and l names whatever has succeeded it.
func (s *sighting) hasDeparted(l *List) bool {
	if s.hasResumed() { // the other proofs may be about the former process
		return l.IsFromAfter(s.latestSince)
	}
	isShownByAnother := s.endedIn == l.Digest
	if isShownByAnother || l.IsFromAfter(s.since) {
		return true
	}
	isNewer := func(listed string) bool { return !slices.Contains(s.answer, listed) }
	return s.answer != nil && slices.ContainsFunc(l.Addresses, isNewer)
}

// Sightings has the members of each cluster that an instance has followed, since a failed proposal or a delayed report can
// move the instance away from a cluster that still runs. See docs/design/discovery.md, "When an instance forgets a cluster".
type Sightings map[memberKey]*sighting

// SetMembers records the present members of c, given as addresses by replica ID. Each was listed before it became a member.
// A recorded member keeps its age. Otherwise a process in a crash loop would never see that the member has ended.
func (all Sightings) SetMembers(c *report.Cluster, members map[uint64]string, now time.Duration) {
	maps.DeleteFunc(all, func(key memberKey, s *sighting) bool {
		if key.cluster == c.ID {
			_, isMember := members[key.replica]
			// A resumed replica may have a voter in its log that c lacks, and takes a moment to read that log.
			mayBeInLog := s.isFromRecord && c.Version <= s.cluster.Version
			return !isMember && !mayBeInLog
		}
		// A founder that makes another proposal reports what became of its earlier ones.
		bothAreProposals := s.cluster.Version == 0 && c.Version == 0
		return bothAreProposals && s.address == members[report.FounderID]
	})
	for id, address := range members {
		key := memberKey{c.ID, id}
		if all[key] == nil {
			all[key] = &sighting{since: now}
		}
		all[key].isFromRecord = false
		all[key].cluster = c
		all[key].address = cmp.Or(address, all[key].address)
	}
}

// ForgetBefore drops the members of the clusters that were founded before c, which is running. The instance must
// have proposed or accepted c, so that it has checked these members for that founding.
func (all Sightings) ForgetBefore(c *report.Cluster) {
	maps.DeleteFunc(all, func(_ memberKey, s *sighting) bool { return c.NewerThan(s.cluster) })
}

// ForgetOldBefore is like ForgetBefore for any running cluster. Wall clocks order the clusters, and may be wrong. So it
// drops only the members that are too old for l, or any later answer, to hide them.
func (all Sightings) ForgetOldBefore(c *report.Cluster, l *List) {
	maps.DeleteFunc(all, func(_ memberKey, s *sighting) bool { return c.NewerThan(s.cluster) && l.IsFromAfter(s.listedAt()) })
}

// ForgetFounder drops the first member of c.
func (all Sightings) ForgetFounder(c *report.Cluster) { delete(all, memberKey{c.ID, report.FounderID}) }

// A Member is the part of a sighting that outlasts a restart.
type Member struct {
	Cluster  *report.Cluster
	ID       uint64
	Address  string
	Since    time.Duration // see sighting
	MayFound bool
}

// Members returns the members for the instance's record.
func (all Sightings) Members() (members []Member) {
	for key, s := range all {
		members = append(members, Member{Cluster: s.cluster, ID: key.replica, Address: s.address, Since: s.listedAt(), MayFound: s.mayFound})
	}
	return members
}

// AddRecorded adds a member from the record of a former process, unless the member is known already.
func (all Sightings) AddRecorded(m Member) {
	key := memberKey{m.Cluster.ID, m.ID}
	if all[key] == nil {
		all[key] = &sighting{cluster: m.Cluster, address: m.Address, since: m.Since, isFromRecord: true, mayFound: m.MayFound}
	}
}

// LikelyFounders leaves out the members from the record that have never reported that they could found a cluster.
func (all Sightings) LikelyFounders() Sightings {
	members := maps.Clone(all)
	maps.DeleteFunc(members, func(_ memberKey, s *sighting) bool { return s.isFromRecord && !s.mayFound })
	return members
}

// Learn takes in what r says about the members of its cluster. own is this instance's list.
func (all Sightings) Learn(r *report.Report, own *List, now time.Duration) {
	for id, reported := range r.Sightings {
		s := all[memberKey{r.Cluster.ID, id}]
		if s == nil {
			continue
		}
		since := now - reported.Age
		s.since = min(s.since, since)
		isNewest := !s.hasReported || since > s.latestSince
		if r.Hosts(r.Cluster, id) && isNewest {
			s.hasReported = true
			s.latestSince = since
		}
		if s.digest == "" || r.Hosts(r.Cluster, id) {
			s.digest = reported.List
		}
		if r.Address == s.address && !r.CannotFound {
			s.mayFound = true
		}
		if reported.Ended {
			s.endedIn = r.List
		}
		if s.answer == nil && reported.List == own.Digest && own.Has(s.address) {
			s.answer = own.Addresses
		}
	}
}

// Report returns the sightings of the members of c.
func (all Sightings) Report(c *report.Cluster, own *List, now time.Duration) map[uint64]report.Sighting {
	reports := make(map[uint64]report.Sighting)
	for key, s := range all {
		if key.cluster == c.ID {
			reports[key.replica] = report.Sighting{Age: now - s.since, List: s.digest, Ended: !own.Has(s.address) && s.hasDeparted(own)}
		}
	}
	return reports
}

// Knows reports whether c, which may be nil, is one of the clusters.
func (all Sightings) Knows(c *report.Cluster) bool {
	for key := range all {
		if c != nil && key.cluster == c.ID {
			return true
		}
	}
	return false
}

// HasOlder reports whether a member was listed at address before the given uptime.
func (all Sightings) HasOlder(address string, before time.Duration) bool {
	for _, s := range all {
		if s.address == address && s.since < before {
			return true
		}
	}
	return false
}

// Addresses returns the distinct addresses of the members, sorted.
func (all Sightings) Addresses() (addresses []string) {
	for _, s := range all {
		addresses = append(addresses, s.address)
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// HiddenBy returns the addresses of the members that l lacks although they may be running, sorted.
func (all Sightings) HiddenBy(l *List) (addresses []string) {
	for _, s := range all {
		if !l.Has(s.address) && !s.hasDeparted(l) {
			addresses = append(addresses, s.address)
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}
