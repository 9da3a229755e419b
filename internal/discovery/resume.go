package discovery

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
)

// This file resumes the replica of a former process. Its safety rests on each condition here: see
// docs/design/discovery.md, "Resuming a replica", and the model in internal/testing/spin.

const (
	// maxResumeAttempts keeps a directory that crashes its process from doing so for good.
	maxResumeAttempts = 3

	notResuming = "not resuming the replica of the former process"
)

// A resumption is a recorded replica that waits for proof that its cluster was not replaced. It ends when the instance
// follows any cluster.
type resumption struct {
	*replicaRecord
	adoptAfter time.Duration // the uptime from which it gives way to its cluster, which runs without it
}

// shortGap returns a time in which no founding grants anything. It is the shortest grace period, less a margin for drift.
func (in *Instance) shortGap() time.Duration { return in.Discovery.MinGrace() * 4 / 5 }

// gap returns the time since the replica last ran. The wall clock also counts while a virtual machine is frozen.
func (in *Instance) gap(r *replicaRecord) time.Duration {
	return max((in.LeaseClock() - r.LeaseClock).Abs(), in.Clock.Since(time.UnixMilli(r.Clock)))
}

// resumeTargetsLocked returns the addresses from which a proof may come.
func (in *Instance) resumeTargetsLocked() (targets []string) {
	p := in.resuming
	switch {
	case p == nil:
		return nil
	case in.gap(p.replicaRecord) < in.shortGap():
		return in.list.addresses
	}
	for _, m := range p.Cluster.Members {
		targets = append(targets, m.Address)
	}
	return targets
}

// awaitsProofLocked takes in a report while the instance is resuming, and reports whether it must not adopt the sender's
// cluster yet. That would discard a replica which the sender may not have missed yet.
func (in *Instance) awaitsProofLocked(r *report) bool {
	p := in.resuming
	if p == nil {
		return false
	}
	if r.Replaced == p.Cluster.ID || r.follows(p.Cluster) && r.Cluster.Version > p.Cluster.Version && !r.Cluster.hasMember(p.ID) {
		in.giveUpResumingLocked("it was removed, or its cluster replaced")
	}
	if in.maybeResumeLocked(); in.resuming == nil || !r.follows(p.Cluster) || !r.hasQuorum() {
		return false
	}
	if p.adoptAfter == 0 {
		p.adoptAfter = in.Uptime() + settleFactor*in.unit()
	}
	return in.Uptime() < p.adoptAfter
}

// maybeResumeLocked reopens the recorded replica if no founding can have granted anything since it ran.
func (in *Instance) maybeResumeLocked() {
	p := in.resuming
	if p == nil || in.leaving || in.listProblemLocked() != "" || !in.hasWitnessLocked(p) && !in.isGapShortLocked(p) {
		return
	}
	if in.findReportLocked(func(r *report) bool { return !r.follows(p.Cluster) && in.showsRivalLocked(r) && isListed(r, &in.list) }) != nil {
		return // a wrong list has led to a founding without the witness
	}
	in.Log.Info("resuming the replica of the former process", "replica", p.ID, "gap", in.gap(p.replicaRecord).Round(time.Millisecond))
	in.resuming = nil
	in.followLocked(p.Cluster)
	in.following.ran, in.carryover = true, backup.Carryover{}
	in.hostLocked(p.ID, in.dir.useRecorded(p.replicaRecord), func(cfg *ReplicaConfig) { // without Members and Join, an empty directory is an error
		cfg.Engine.Join = false
	})
	in.hosted.attempts = p.Attempts + 1
}

// giveUpResumingLocked ends the resumption, if there is one.
func (in *Instance) giveUpResumingLocked(why string) {
	if in.resuming != nil {
		in.Log.Info(notResuming, "why", why)
		in.resuming = nil
	}
}

// hasWitnessLocked reports whether an instance has followed the cluster throughout the gap. Any founding would have
// needed its acceptance.
func (in *Instance) hasWitnessLocked(p *resumption) bool {
	gap := in.gap(p.replicaRecord)
	return in.findReportLocked(func(r *report) bool {
		given := in.contacts[r.Address].promise
		return given != nil && in.list.has(r.Address) && r.follows(p.Cluster) && given.Following-given.Following/8 > gap // an eighth for drift
	}) != nil
}

// isGapShortLocked reports whether a cluster that was founded in the gap would still be in its grace period, and all
// instances answer that there is none. It demands as much of the list as a founding does.
func (in *Instance) isGapShortLocked(p *resumption) bool {
	l := &in.list
	switch {
	case in.gap(p.replicaRecord) >= in.shortGap(), in.omissionLocked(in.possibleFoundersLocked()) != "":
		return false
	case l.digest != p.List && !l.settled(settleFactor*in.unit()/2): // one answer may be a sample
		return false
	case in.cfg.Engine.Restore != "": // all may have been restarted to restore it
		return false
	}
	return !slices.ContainsFunc(l.addresses, func(address string) bool {
		if address == in.address {
			return false
		}
		r, c := in.reportFromLocked(address), in.contacts[address]
		return r == nil || c.promise == nil || !c.promise.ListIsComplete || r.List != l.digest || r.Cluster != nil && !r.follows(p.Cluster)
	})
}

// promises has, by address, the uptime at which an instance has learned of a resuming process there. The address may have
// left the list during the gap, and an answer from that time would pass for proof that its replica has ended.
type promises map[string]time.Duration

// obstacle names a promise that forbids a founding by l, or returns "".
func (all promises) obstacle(l *list, nameOf func(address string) string) string {
	maps.DeleteFunc(all, func(_ string, at time.Duration) bool { return l.askedAt-at >= l.answerAge() })
	for _, address := range slices.Sorted(maps.Keys(all)) {
		if !l.has(address) {
			return fmt.Sprintf("the instance at %s is not listed, but may have restarted since a cached answer of Discover. That is ruled out %v after its restart",
				nameOf(address), l.answerAge())
		}
	}
	return ""
}

// exchangePromisesLocked records the promise in m, and makes one if its sender is resuming.
func (in *Instance) exchangePromisesLocked(c *contact, m *message) {
	if c.promise = nil; m.Promise != nil && m.Promise.Instance == in.id {
		c.promise = m.Promise
	}
	if r := m.Report; r.Resuming && c.promisedTo != r.Instance {
		c.promisedTo, in.promises[r.Address] = r.Instance, in.Uptime()
		in.revision++
	}
}

// promiseLocked returns the promise for a message to c, or nil if that is not resuming.
func (in *Instance) promiseLocked(c *contact) *promise {
	if !c.report.Resuming || !in.MayServe() && in.following.cluster != nil { // a pause may not be noticed yet
		return nil
	}
	wantsRestore := in.cfg.Engine.Restore != "" && !in.following.ran
	return &promise{
		Instance: c.promisedTo, Following: in.Uptime() - max(in.following.since, in.absentAt),
		ListIsComplete: in.listProblemLocked() == "" && in.omissionLocked(in.possibleFoundersLocked()) == "" && !wantsRestore,
	}
}
