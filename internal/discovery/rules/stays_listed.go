package rules

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// While an address stays listed, every founding needs the acceptance of a process there, which erases the record first. So
// the record itself proves that its cluster was not replaced. See docs/design/discovery-restarts.md, "Where the list keeps the address".

// hasStayedListed demands that no answer can have lacked the address since the replica ran.
func hasStayedListed(s *state.State, p *state.Resumption) Verdict {
	switch {
	case !s.StaysListed:
		return Verdict{Unmet: AllDeclare}
	case s.NetNamespace == 0:
		return Verdict{Unmet: SandboxIsSame}
	case s.Listing == nil || s.Listing.Since > p.LeaseClock:
		return Verdict{Unmet: SandboxIsOfReplica}
	case p.LeaseClock-s.Listing.Since < s.List.AnswerAge():
		return Verdict{Unmet: ListedInCaches}
	}
	return permit()
}

// proveByStaysListed demands that the address has stayed listed, and that no sign speaks against the resumption.
func proveByStaysListed(s *state.State, now state.Time, p *state.Resumption) Verdict {
	if v := hasStayedListed(s, p); !v.Permits() {
		return v
	}
	hasBackup := func(r *report.Report) bool { return r.WantsRestore && s.List.Has(r.Address) }
	if wantsRestore(s) || s.FindReport(now, hasBackup) != nil { // all may have been restarted for that
		return Verdict{Unmet: NoBackupWaits}
	}

	// The rest matters only if the option was set by mistake.
	knowsOtherCluster := func(r *report.Report) bool {
		followsOther := r.FollowsOtherThan(p.Cluster)
		resumesOther := r.Recorded != "" && r.Recorded != p.Cluster.ID
		return s.List.Has(r.Address) && (followsOther || resumesOther)
	}
	if r := s.FindReport(now, knowsOtherCluster); r != nil {
		return Verdict{Unmet: NoOtherCluster, Report: r}
	}
	isPending := func(address string) bool {
		peer := s.Peers[address]
		return address != s.Address() && (peer == nil || peer.TriedAt == 0)
	}
	patience := s.Times.Response + now.HandshakeSlack // a dead machine never answers
	if now.Uptime-p.ListedAt < patience && slices.ContainsFunc(s.List.Addresses, isPending) {
		return Verdict{Unmet: OthersHadTime}
	}
	return permit()
}

// ListingToRecord returns the listing that the next process may continue, or nil. isResuming tells whether the recorded
// replica has yet to work in this process.
func ListingToRecord(s *state.State, isResuming bool) *record.Listing {
	if s.Leaving && !isResuming { // Shutdown mostly means that the pod is deleted
		return nil
	}
	return s.Listing
}
