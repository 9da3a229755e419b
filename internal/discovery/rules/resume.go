package rules

import (
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// DecideResumption applies rule 5. It decides whether the recorded replica may be reopened now.
func DecideResumption(s *state.State, now state.Time) Verdict {
	p := s.Resumption()
	switch {
	case p == nil:
		return Verdict{Unmet: IsResuming}
	case s.Leaving:
		return Verdict{Unmet: NotLeaving}
	case !s.FindsItself():
		return Verdict{Unmet: ListNamesInstance}
	case !s.Pause.MayServe(now): // it would write a record without the replica
		return Verdict{Unmet: NotPaused}
	}
	isSuccessor := func(r *report.Report) bool {
		return !r.Follows(p.Cluster) && showsListedRival(s, r)
	}
	if r := s.FindReport(now, isSuccessor); r != nil { // a wrong list may have led to a founding without the witness
		return Verdict{Unmet: NoListedRival, Report: r}
	}
	byStaysListed := proveByStaysListed(s, now, p)
	if byStaysListed.Permits() || proveByWitness(s, now, p).Permits() || proveByShortGap(s, now, p).Permits() {
		return permit()
	}
	return Verdict{Unmet: NeverRunsTwice, Cause: &byStaysListed}
}

// proveByWitness demands an instance that has followed the cluster throughout the gap. Any founding would have
// needed its acceptance.
func proveByWitness(s *state.State, now state.Time, p *state.Resumption) Verdict {
	gap := p.Gap(now)
	isWitness := func(r *report.Report) bool {
		promise := s.Peers[r.Address].Promise
		if promise == nil {
			return false
		}
		followedFor := promise.Following - promise.Following/8 // an eighth for drift
		return s.List.Has(r.Address) && r.Follows(p.Cluster) && followedFor > gap
	}
	if s.FindReport(now, isWitness) == nil {
		return Verdict{Unmet: WitnessIsOlder}
	}
	return permit()
}

// proveByShortGap demands that a cluster that was founded in the gap would still be in its grace period, and that all
// instances answer that there is none. It demands as much of the list as a founding does.
func proveByShortGap(s *state.State, now state.Time, p *state.Resumption) Verdict {
	l := s.List
	switch {
	case p.Gap(now) >= s.Times.ShortGap:
		return Verdict{Unmet: RecordIsYoung}
	case !listIsComplete(s, now, possibleFounders(s)).Permits():
		return Verdict{Unmet: MembersAreGone}
	case l.Digest != p.List && !l.Settled(s.Times.Unit): // one answer may be a sample
		return Verdict{Unmet: ListHasSettled}
	case s.HasBackup: // all may have been restarted to restore it
		return Verdict{Unmet: NoBackupWaits}
	}
	for _, address := range l.Addresses {
		if address == s.Address() {
			continue
		}
		r := s.ReportFrom(now, address)
		promise := s.PeerOrZero(address).Promise
		switch {
		case r == nil || promise == nil:
			return Verdict{Unmet: AllPromise}
		case !promise.ListIsComplete:
			return Verdict{Unmet: MembersAreGone}
		case r.List != l.Digest:
			return Verdict{Unmet: ListsAgree, Report: r}
		case r.FollowsOtherThan(p.Cluster):
			return Verdict{Unmet: NoOtherCluster, Report: r}
		}
	}
	return permit()
}

// possibleFounders returns the members that may have bootstrapped a cluster during a restart. With Join, those from
// the record count only if they are known to lack Join, since an instance that misses its resumption needs an operator.
func possibleFounders(s *state.State) list.Sightings {
	if !s.Join {
		return s.Sightings
	}
	return s.Sightings.LikelyFounders()
}

// wantsRestore reports whether this instance has a backup for the next cluster.
func wantsRestore(s *state.State) bool {
	return s.HasBackup && !s.IsEstablished()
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
	listsEveryone := s.FindsItself() && listIsComplete(s, now, possibleFounders(s)).Permits()
	return &report.Promise{Instance: peer.PromisedTo, Following: followedFor, ListIsComplete: listsEveryone && !wantsRestore(s)}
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

// ResumeTargets returns the addresses from which a proof may come.
func ResumeTargets(s *state.State, now state.Time) (targets []string) {
	p := s.Resumption()
	switch {
	case p == nil:
		return nil
	case p.Gap(now) < s.Times.ShortGap, hasStayedListed(s, p).Permits():
		return s.List.Addresses
	}
	for _, m := range p.Cluster.Members {
		targets = append(targets, m.Address)
	}
	return targets
}

// ReplicaToRecord describes the replica that a later process may resume, or returns nil. For a running replica, the
// caller adds the versions of its files.
func ReplicaToRecord(s *state.State, now state.Time) *record.Replica {
	if s.Phase() == state.Resuming { // its time must stay, since a founding may have taken place since
		return s.Resumption().Replica
	}
	if !s.RunsReplica() || !s.IsEstablished() || !s.Pause.MayServe(now) {
		return nil
	}
	return &record.Replica{ID: s.Replica().ID, Cluster: s.Cluster(), List: s.List.Digest, LeaseClock: now.Lease, Clock: now.Wall.UnixMilli()}
}
