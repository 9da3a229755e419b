package discovery

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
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

func mostMembers(c *report.Cluster, match func(address string) bool) bool {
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

// mayFollow reports whether the cluster in r is of the deployment that l describes. A single address proves nothing
// while a cache may explain that the lists differ.
func mayFollow(r *report.Report, l *list.List, listsUs bool) bool {
	listEachOther := listsUs && l.Has(r.Address)
	if !listEachOther || !isListed(r, l) {
		return false
	}
	hasSameList := r.List == l.Digest
	hasSeveralMembers := len(r.Cluster.Members) > 1
	cachesHaveExpired := l.Settled(timing.MaxAnswerAge)
	return hasSameList || hasSeveralMembers || cachesHaveExpired
}

// mayMergeLocked reports whether the cluster in r and this instance's list each other.
func (in *Instance) mayMergeLocked(r *report.Report) bool {
	c := in.contacts[r.Address]
	listEachOther := c.listsUs && c.listsOurCluster && isListed(r, in.list)
	if len(in.following.cluster.Members) == 1 {
		return listEachOther && mayFollow(r, in.list, c.listsUs)
	}
	return listEachOther
}

// mayBelongLocked reports whether the sender of r, its latest report, may be of this deployment.
func (in *Instance) mayBelongLocked(r *report.Report) bool {
	l := in.list
	namedAt, wasNamed := l.NamedAt(r.Address)
	wasNamedLately := wasNamed && l.AskedAt-namedAt <= timing.ListMemory
	switch {
	case in.contacts[r.Address].listsUs, in.sightings.Knows(r.Cluster), wasNamedLately:
		return true
	case !wasNamed || !mostMembers(r.Cluster, l.WasNamed):
		return false
	}
	// The addresses may have passed to another deployment. Then the process is newer than the answers that named it,
	// and has a list of its own, which lacks this instance for longer than a cache would.
	startedAt := in.Uptime() - in.uptimeOfLocked(r)
	wasListed := namedAt-startedAt >= timing.MaxAnswerAge && !in.sightings.HasOlder(r.Address, startedAt) // a dead member may stay listed
	return wasListed || r.Unlisted || !l.Settled(timing.MaxAnswerAge+timing.ListMemory)
}

// findReportLocked returns the current report of another instance that matches, or nil. Of several it returns the one
// from the lowest address, so that messages are stable.
func (in *Instance) findReportLocked(match func(*report.Report) bool) (found *report.Report) {
	for address := range in.contacts {
		hasFoundLower := found != nil && address > found.Address
		if address == in.address || hasFoundLower {
			continue
		}
		if r := in.reportFromLocked(address); r != nil && match(r) {
			found = r
		}
	}
	return found
}

// showsRivalLocked reports whether the sender of r is in contact with a running cluster other than this instance's.
func (in *Instance) showsRivalLocked(r *report.Report) bool {
	heardQuorumLately := r.Cluster != nil && r.Cluster.Version > 0 && r.Quiet < in.times.Settle
	inContact := r.Running() || heardQuorumLately
	return inContact && !r.Follows(in.following.cluster)
}

// noteRivalHostLocked remembers the sender of r if it runs a replica of a rival. The sender may fall silent, and a cached
// answer from before its start would then hide it. So it counts as if it had got a promise at its start.
func (in *Instance) noteRivalHostLocked(r *report.Report) {
	switch {
	case r.Follows(in.following.cluster): // the sightings have its replica
		delete(in.rivalHosts, r.Address)
	case r.Running() && in.mayBelongLocked(r):
		in.rivalHosts.Add(r.Address, in.Uptime()-r.Uptime)
	}
}

// rivalLocked returns an address at which a rival of this deployment runs while this instance's cluster has not run
// yet, or "".
func (in *Instance) rivalLocked() string {
	if f := &in.following; f.cluster == nil || f.ran {
		return ""
	}
	showsRival := func(r *report.Report) bool {
		isRecent := in.contacts[r.Address].heardAt > in.following.since // an earlier report may show the cluster that has ended since
		return isRecent && in.showsRivalLocked(r) && in.mayBelongLocked(r)
	}
	if r := in.findReportLocked(showsRival); r != nil {
		return r.Address
	}
	return ""
}

// yieldLocked gives up this instance's cluster if r, the latest report of another instance, shows that it must not run.
func (in *Instance) yieldLocked(r *report.Report) {
	f := &in.following
	switch {
	case f.cluster == nil:
	case r.Replaced == f.cluster.ID:
		in.Log.Warn(replacedCluster, "address", r.Address, "instance", r.Name())
		in.replaced = f.cluster.ID
		in.abandonLocked()
	case !f.ran:
		followerSeesRival := r.Follows(f.cluster) && r.Rival != ""
		hostsLaterCluster := r.HasQuorum() && r.Cluster.NewerThan(f.cluster) // its grace period may end at about the same time
		isRival := (in.showsRivalLocked(r) || hostsLaterCluster) && in.mayBelongLocked(r)
		if in.isStartingClusterLocked() && (followerSeesRival || isRival) {
			in.Log.Warn("another cluster is running: giving up the new one", "address", r.Address, "instance", r.Name())
			in.stopFoundingLocked()
		}
	case in.showsRivalLocked(r) && isListed(r, in.list) && !mostMembers(f.cluster, in.mayBeListedLocked):
		in.Log.Warn("the list names another cluster in place of this instance's: giving up its locks", "address", r.Address, "instance", r.Name())
		in.abandonLocked()
	}
}

// mayBeListedLocked reports whether the list names the member at address, or may be a cached answer from before its start.
func (in *Instance) mayBeListedLocked(address string) bool {
	return in.list.Has(address) || !in.sightings.HasOlder(address, in.list.AskedAt-timing.MaxAnswerAge)
}

// delistedLocked returns the addresses that have left the list and are due for an exchange. Those that fail are tried
// less often, since most have ended.
func (in *Instance) delistedLocked() []string {
	return slices.DeleteFunc(in.list.Remembered(), func(address string) bool {
		c := in.contacts[address]
		hasJustFailed := c != nil && c.err != nil && in.Uptime()-c.calledAt < in.times.Unit
		return in.list.Has(address) || hasJustFailed
	})
}

// forgetDelistedLocked drops the addresses that have left the list, unless a cluster may still run there.
func (in *Instance) forgetDelistedLocked() {
	isRunning := in.hasLeaderLocked() && in.following.ran
	memory := timing.OutageMemory
	if isRunning {
		memory = timing.ListMemory
	}
	for _, address := range in.list.Remembered() {
		namedAt, _ := in.list.NamedAt(address)
		wasNamedLately := in.list.AskedAt-namedAt <= memory
		if wasNamedLately || slices.Contains(in.sightings.Addresses(), address) {
			continue
		}
		c := in.contacts[address]
		hasReportedLately := c != nil && c.report != nil && in.Uptime()-c.heardAt <= memory
		if isRunning || !hasReportedLately {
			in.list.Forget(address)
		}
	}
}

// rivalWarningLocked says that a running cluster has met a rival, or returns "".
func (in *Instance) rivalWarningLocked() string {
	if !in.following.ran || !in.hasLeaderLocked() {
		return ""
	}
	r := in.findReportLocked(func(r *report.Report) bool {
		return in.showsRivalLocked(r) && (in.list.Has(r.Address) || in.contacts[r.Address].listsUs)
	})
	if r == nil {
		return ""
	}
	return health.Advise("another cluster is running at "+r.Name()+", and does not share these locks",
		"If it belongs to this deployment, make the discovery list include all instances. Otherwise give each deployment its own Options.Cluster")
}
