package discovery

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file resumes the replica of a former process. Package rules decides whether that is allowed.

const (
	// maxResumeAttempts is the number of processes that may end soon after a resumption before the directory is suspected.
	maxResumeAttempts = 3

	notResuming = "not resuming the replica of the former process"
)

// ResumeTargets returns the addresses from which a proof may come.
func ResumeTargets(s *state.State, now state.Time) (targets []string) {
	p := s.Resumption()
	switch {
	case p == nil:
		return nil
	case p.Gap(now) < s.Times.ShortGap, doubtStaysListed(s, p) == "":
		return s.List.Addresses
	}
	for _, m := range p.Cluster.Members {
		targets = append(targets, m.Address)
	}
	return targets
}

// awaitsProofLocked takes in a report while the instance is resuming, and reports whether it must not adopt the sender's
// cluster yet. That would discard a replica which the sender may not have missed yet.
func (in *Instance) awaitsProofLocked(now state.Time, r *report.Report) bool {
	if EndsResumption(in.state, r) {
		in.giveUpResumingLocked("it was removed, or its cluster replaced")
	}
	in.maybeResumeLocked()
	p := in.state.Resumption()
	if p == nil || !r.Follows(p.Cluster) || !r.HasQuorum() {
		return false
	}
	if p.AdoptAfter == 0 {
		p.AdoptAfter = now.Uptime + in.times.Settle
	}
	return now.Uptime < p.AdoptAfter
}

// EndsResumption reports whether r shows that the recorded replica must never be reopened.
func EndsResumption(s *state.State, r *report.Report) bool {
	p := s.Resumption()
	if p == nil {
		return false
	}
	wasReplaced := r.Replaced == p.Cluster.ID
	wasRemoved := r.Follows(p.Cluster) && r.Cluster.Version > p.Cluster.Version && !r.Cluster.HasMember(p.ID)
	return wasReplaced || wasRemoved
}

// maybeResumeLocked reopens the recorded replica if no founding can have granted anything since it ran.
func (in *Instance) maybeResumeLocked() {
	p := in.state.Resumption()
	if p == nil {
		return
	}
	now := in.now()
	if p.ListedAt == 0 && in.state.ListProblem() == "" {
		p.ListedAt = now.Uptime
	}
	if ResumeObstacle(in.state, now) != "" {
		return
	}
	in.Log.Info("resuming the replica of the former process", "replica", p.ID, "gap", p.Gap(now).Round(time.Millisecond))
	in.state.Resume(now)
	in.applyStateLocked()
	in.hostLocked(p.ID, in.reopen(p.ReplicaRecord), func(cfg *ReplicaConfig) { // without Members and Join, an empty directory is an error
		cfg.Engine.Join = false
	})
	in.hosted.reopening = p.ReplicaRecord
}

// ResumeObstacle says why the recorded replica must not be reopened now. It returns "" if it may, or there is none.
func ResumeObstacle(s *state.State, now state.Time) string {
	p := s.Resumption()
	switch {
	case p == nil:
		return ""
	case s.Leaving:
		return "the instance is shutting down"
	case s.ListProblem() != "":
		return s.ListProblem()
	case !s.Pause.MayServe(now): // it would write a record without the replica
		return "the process has just started, or was paused"
	}
	isSuccessor := func(r *report.Report) bool {
		return !r.Follows(p.Cluster) && showsListedRival(s, r)
	}
	if r := s.FindReport(now, isSuccessor); r != nil { // a wrong list may have led to a founding without the witness
		return "another cluster is running at " + r.Name()
	}
	obstacle := staysListedObstacle(s, now, p)
	if obstacle == "" || hasWitness(s, now, p) || isGapShort(s, now, p) {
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
	if in.state.Phase() == state.Resuming {
		in.logNotResuming(why, in.crashes == 0 /* wasShutDown */)
		in.state.GiveUpResuming()
	}
}

// hasWitness reports whether an instance has followed the cluster throughout the gap. Any founding would have
// needed its acceptance.
func hasWitness(s *state.State, now state.Time, p *state.Resumption) bool {
	gap := p.Gap(now)
	isWitness := func(r *report.Report) bool {
		promise := s.Peers[r.Address].Promise
		if promise == nil {
			return false
		}
		followedFor := promise.Following - promise.Following/8 // an eighth for drift
		return s.List.Has(r.Address) && r.Follows(p.Cluster) && followedFor > gap
	}
	return s.FindReport(now, isWitness) != nil
}

// isGapShort reports whether a cluster that was founded in the gap would still be in its grace period, and all
// instances answer that there is none. It demands as much of the list as a founding does.
func isGapShort(s *state.State, now state.Time, p *state.Resumption) bool {
	l := s.List
	switch {
	case p.Gap(now) >= s.Times.ShortGap:
		return false
	case omission(s, now, possibleFounders(s)) != "":
		return false
	case l.Digest != p.List && !l.Settled(s.Times.Unit): // one answer may be a sample
		return false
	case s.HasBackup: // all may have been restarted to restore it
		return false
	}
	for _, address := range l.Addresses {
		if address == s.Address() {
			continue
		}
		r := s.ReportFrom(now, address)
		if r == nil {
			return false
		}
		promise := s.Peers[address].Promise
		hasPromised := promise != nil && promise.ListIsComplete
		hasSameList := r.List == l.Digest
		if !hasPromised || !hasSameList || r.FollowsOtherThan(p.Cluster) {
			return false
		}
	}
	return true
}

// PromiseTo returns the promise for a message to a peer that has reported, or nil if the peer is not resuming.
func PromiseTo(s *state.State, now state.Time, peer *state.Peer) *report.Promise {
	if !peer.Report.Resuming {
		return nil
	}
	mayHaveBeenPaused := s.Cluster() != nil && !s.Pause.MayServe(now) // AbsentAt may not show the pause yet
	if mayHaveBeenPaused {
		return nil
	}
	followedFor := now.Uptime - max(s.FollowedSince(), s.AbsentAt())
	listsEveryone := s.ListProblem() == "" && omission(s, now, possibleFounders(s)) == ""
	return &report.Promise{Instance: peer.PromisedTo, Following: followedFor, ListIsComplete: listsEveryone && !wantsRestore(s)}
}
