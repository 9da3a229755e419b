package discovery

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file resumes the replica of a former process. Its safety rests on each condition here: see
// docs/design/discovery.md, "Resuming a replica", and the model in internal/testing/spin.

const (
	// maxResumeAttempts is the number of processes that may end soon after a resumption before the directory is suspected.
	maxResumeAttempts = 3

	notResuming = "not resuming the replica of the former process"
)

// A resumption is a recorded replica that waits for proof that its cluster was not replaced. It ends when the instance
// follows any cluster.
type resumption struct {
	*dir.ReplicaRecord
	adoptAfter time.Duration // the uptime from which it gives way to its cluster, which runs without it
	listedAt   time.Duration // the uptime from which it could ask the listed addresses, or 0
}

// gap returns the time since the replica last ran. The wall clock also counts while a virtual machine is frozen.
func (in *Instance) gap(r *dir.ReplicaRecord) time.Duration {
	return max((in.LeaseClock() - r.LeaseClock).Abs(), in.Clock.Since(time.UnixMilli(r.Clock)))
}

// resumeTargetsLocked returns the addresses from which a proof may come.
func (in *Instance) resumeTargetsLocked() (targets []string) {
	p := in.resuming
	switch {
	case p == nil:
		return nil
	case in.gap(p.ReplicaRecord) < in.times.ShortGap, in.doubtStaysListedLocked(p) == "":
		return in.list.Addresses
	}
	for _, m := range p.Cluster.Members {
		targets = append(targets, m.Address)
	}
	return targets
}

// awaitsProofLocked takes in a report while the instance is resuming, and reports whether it must not adopt the sender's
// cluster yet. That would discard a replica which the sender may not have missed yet.
func (in *Instance) awaitsProofLocked(r *report.Report) bool {
	p := in.resuming
	if p == nil {
		return false
	}
	wasReplaced := r.Replaced == p.Cluster.ID
	wasRemoved := r.Follows(p.Cluster) && r.Cluster.Version > p.Cluster.Version && !r.Cluster.HasMember(p.ID)
	if wasReplaced || wasRemoved {
		in.giveUpResumingLocked("it was removed, or its cluster replaced")
	}
	in.maybeResumeLocked()
	if in.resuming == nil || !r.Follows(p.Cluster) || !r.HasQuorum() {
		return false
	}
	if p.adoptAfter == 0 {
		p.adoptAfter = in.Uptime() + in.times.Settle
	}
	return in.Uptime() < p.adoptAfter
}

// maybeResumeLocked reopens the recorded replica if no founding can have granted anything since it ran.
func (in *Instance) maybeResumeLocked() {
	p := in.resuming
	if p == nil {
		return
	}
	if p.listedAt == 0 && in.listProblemLocked() == "" {
		p.listedAt = in.Uptime()
	}
	if in.resumeObstacleLocked() != "" {
		return
	}
	in.Log.Info("resuming the replica of the former process", "replica", p.ID, "gap", in.gap(p.ReplicaRecord).Round(time.Millisecond))
	in.resuming = nil
	in.followLocked(p.Cluster)
	in.following.ran = true
	in.carryover = backup.Carryover{}
	in.hostLocked(p.ID, in.reopen(p.ReplicaRecord), func(cfg *ReplicaConfig) { // without Members and Join, an empty directory is an error
		cfg.Engine.Join = false
	})
	in.hosted.reopening = p.ReplicaRecord
}

// resumeObstacleLocked says why the recorded replica must not be reopened now. It returns "" if it may, or there is none.
func (in *Instance) resumeObstacleLocked() string {
	p := in.resuming
	switch {
	case p == nil:
		return ""
	case in.leaving:
		return "the instance is shutting down"
	case in.listProblemLocked() != "":
		return in.listProblemLocked()
	case !in.MayServe(): // it would write a record without the replica
		return "the process has just started, or was paused"
	}
	isSuccessor := func(r *report.Report) bool {
		return !r.Follows(p.Cluster) && in.showsRivalLocked(r) && isListed(r, in.list)
	}
	if r := in.findReportLocked(isSuccessor); r != nil { // a wrong list may have led to a founding without the witness
		return "another cluster is running at " + r.Name()
	}
	obstacle := in.staysListedObstacleLocked(p)
	if obstacle == "" || in.hasWitnessLocked(p) || in.isGapShortLocked(p) {
		return ""
	}
	return health.Message{
		Problem: "no instance that has run throughout the restart responds, so a new cluster may have replaced the old one",
		Details: obstacle,
	}.String()
}

// reopen returns the UseFunc of a resumed replica. It counts the attempt in the record, so that a directory that crashes
// its process does not do so for good.
func (in *Instance) reopen(r *dir.ReplicaRecord) dir.UseFunc {
	return func(ctx context.Context, f func(path string) error) error {
		if r.Attempts == maxResumeAttempts {
			// The program may be failing for reasons of its own. It then ends in this wait too, and its record counts no attempts.
			wait := r.RanFor + 2*timing.RecordInterval
			in.Log.Info("the last processes have ended soon after they opened the replica: waiting before the next attempt", "delay", wait.Round(time.Millisecond))
			_ = in.writeRecord() // recordLoop reports an error
			in.Sleep(wait, ctx.Done())
		}
		return in.dir.UseRecorded(r)(ctx, func(path string) error {
			in.mu.Lock()
			if h := in.hosted; h != nil && h.reopening == r {
				h.attempts = r.Attempts + 1
			}
			in.mu.Unlock()
			_ = in.writeRecord() // before the manifest changes
			return f(path)
		})
	}
}

// giveUpResumingLocked ends the resumption, if there is one.
func (in *Instance) giveUpResumingLocked(why string) {
	if in.resuming != nil {
		in.logNotResuming(why, in.crashes == 0 /* wasShutDown */)
		in.resuming = nil
	}
}

// hasWitnessLocked reports whether an instance has followed the cluster throughout the gap. Any founding would have
// needed its acceptance.
func (in *Instance) hasWitnessLocked(p *resumption) bool {
	gap := in.gap(p.ReplicaRecord)
	isWitness := func(r *report.Report) bool {
		promise := in.contacts[r.Address].promise
		if promise == nil {
			return false
		}
		followedFor := promise.Following - promise.Following/8 // an eighth for drift
		return in.list.Has(r.Address) && r.Follows(p.Cluster) && followedFor > gap
	}
	return in.findReportLocked(isWitness) != nil
}

// isGapShortLocked reports whether a cluster that was founded in the gap would still be in its grace period, and all
// instances answer that there is none. It demands as much of the list as a founding does.
func (in *Instance) isGapShortLocked(p *resumption) bool {
	l := in.list
	switch {
	case in.gap(p.ReplicaRecord) >= in.times.ShortGap:
		return false
	case in.omissionLocked(in.possibleFoundersLocked()) != "":
		return false
	case l.Digest != p.List && !l.Settled(in.times.Unit): // one answer may be a sample
		return false
	case in.cfg.Engine.Restore != "": // all may have been restarted to restore it
		return false
	}
	for _, address := range l.Addresses {
		if address == in.address {
			continue
		}
		r := in.reportFromLocked(address)
		if r == nil {
			return false
		}
		promise := in.contacts[address].promise
		hasPromised := promise != nil && promise.ListIsComplete
		hasSameList := r.List == l.Digest
		if !hasPromised || !hasSameList || r.FollowsOtherThan(p.Cluster) {
			return false
		}
	}
	return true
}

// exchangePromisesLocked records the promise in m, and makes one if its sender is resuming.
func (in *Instance) exchangePromisesLocked(c *contact, m *report.Message) {
	c.promise = nil
	if m.Promise != nil && m.Promise.Instance == in.id {
		c.promise = m.Promise
	}
	if r := m.Report; r.Resuming && c.promisedTo != r.Instance {
		c.promisedTo = r.Instance
		in.promises[r.Address] = in.Uptime()
		in.revision++
		in.Changed.Notify() // recordLoop passes the promise on to the next process
	}
}

// promiseLocked returns the promise for a message to c, or nil if that is not resuming.
func (in *Instance) promiseLocked(c *contact) *report.Promise {
	if !c.report.Resuming {
		return nil
	}
	mayHaveBeenPaused := in.following.cluster != nil && !in.MayServe() // absentAt may not show the pause yet
	if mayHaveBeenPaused {
		return nil
	}
	followedFor := in.Uptime() - max(in.following.since, in.absentAt)
	listsEveryone := in.listProblemLocked() == "" && in.omissionLocked(in.possibleFoundersLocked()) == ""
	return &report.Promise{Instance: c.promisedTo, Following: followedFor, ListIsComplete: listsEveryone && !in.wantsRestoreLocked()}
}
