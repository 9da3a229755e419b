package rules

import (
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// The exported rules of this file come in the order of a founding. Each instance puts the result of DecideAgreement into
// its reports. The founder judges those reports in DecideFounding, and proposes a cluster. Each other instance answers
// by DecideAcceptance. The founder then starts the cluster if DecideProposal permits that.

// DecideAgreement decides whether this instance would agree to a new cluster now. It applies rule 2, and the part of rule 1
// that needs no other instance's list. A verdict that forbids is the obstacle in the instance's report.
func DecideAgreement(s *state.State, now state.Time) Verdict {
	settle := s.Times.Settle
	switch {
	case s.Leaving:
		return Verdict{Unmet: NotLeaving}
	case s.Phase() == state.Proposing:
		return Verdict{Unmet: NotProposing}
	case s.Cluster() != nil && s.Quiet(now) < settle:
		return Verdict{Unmet: QuorumIsSilent}
	case !s.FindsItself():
		return Verdict{Unmet: ListNamesInstance}
	case s.List.KeepsChanging():
		return Verdict{Unmet: ListIsNoSample}
	case !s.List.Settled(settle):
		return Verdict{Unmet: ListHasSettled}
	}
	if v := listIsComplete(s, now, s.Sightings); !v.Permits() {
		return v
	}
	// listIsComplete also serves a resumption, so it checks only the promises that this process has made. A founding must
	// wait for the other recent processes too: those from the record, and the hosts of other clusters.
	if hidden := s.Recent.HiddenBy(s.List); len(hidden) > 0 {
		return Verdict{Unmet: PromiseBinds, Addresses: hidden}
	}
	if serving := mayStillServe(s, now); len(serving) > 0 {
		return Verdict{Unmet: DroppedHaveStopped, Addresses: serving}
	}
	return permit()
}

// listIsComplete demands that the list names every process that may be running, as far as this instance knows.
func listIsComplete(s *state.State, now state.Time, members list.Sightings) Verdict {
	if older := s.Older(now); len(older) > 0 { // rule 1, for a process whose report is refused
		return Verdict{Unmet: NoOlderRelease, Addresses: older}
	}
	isMissing := func(r *report.Report) bool { return !s.List.Has(r.Address) && mayBelong(s, now, r) }
	if r := s.FindReport(now, isMissing); r != nil { // rule 1
		return Verdict{Unmet: AnswererIsListed, Report: r}
	}
	if address := unlistedWithOtherCredentials(s); address != "" { // rule 1, for a process that cannot send a report
		return Verdict{Unmet: RefuserIsListed, Addresses: []string{address}}
	}
	if hidden := s.Recent.From(list.Promised).HiddenBy(s.List); len(hidden) > 0 { // rule 2, for a member that resumes
		return Verdict{Unmet: PromiseBinds, Addresses: hidden}
	}
	if hidden := members.HiddenBy(s.List); len(hidden) > 0 { // rule 2
		return Verdict{Unmet: EveryVoterCounts, Addresses: hidden}
	}
	return permit()
}

// unlistedWithOtherCredentials returns the lowest address that has left the list, and whose process refuses this
// instance because their Secrets or TLS differ. It returns "" if there is none.
func unlistedWithOtherCredentials(s *state.State) (found string) {
	// An instance that knows members of a cluster has had the right credentials. So a refusal more likely comes from
	// another deployment that has reused an address, and the list would never forget the address of a member.
	if len(s.Sightings.Addresses()) > 0 {
		return ""
	}
	for address, p := range s.Peers {
		hasLeft := s.List.WasNamed(address) && !s.List.Has(address)
		isLowest := found == "" || address < found
		if hasLeft && p.HasOtherCredentials && isLowest {
			found = address
		}
	}
	return found
}

// DecideFounding applies rules 1 and 2 at the founder. If it permits a proposal, others has the judged report of each
// instance that must accept.
func DecideFounding(s *state.State, now state.Time) (_ Verdict, others []*report.Report) {
	if s.HasLeader(now) || s.Phase() == state.Proposing || !IsFounder(s, now) {
		return Verdict{Unmet: FounderIsDue}, nil
	}
	var silent []string
	for _, address := range list.Without(s.List.Addresses, []string{s.Address()}) {
		r := s.ReportFrom(now, address)
		if r == nil {
			silent = append(silent, address)
			continue
		}
		// Voters cannot elect a leader while they are cut off, so that time does not count against them.
		judged := *r
		judged.Quiet = min(r.Quiet, now.Uptime-s.Peers[address].AnsweringSince)
		others = append(others, &judged)
	}

	own := judgeFounder(s, now)
	switch {
	case !own.Permits() && s.List.KeepsChanging(): // that says more than the silent addresses of a sample
		return own, nil
	case len(silent) > 0:
		return Verdict{Unmet: AllAnswer, Addresses: silent}, nil
	case !own.Permits():
		return own, nil
	}
	reports := append([]*report.Report{describe(s, now)}, others...)
	if v := judge(reports, s.Times.Stuck); !v.Permits() {
		return v, nil
	}
	return permit(), others
}

// judgeFounder demands of the founder what judge demands of the other instances, and that it can host the first replica.
func judgeFounder(s *state.State, now state.Time) Verdict {
	if cannotFound(s, now) {
		return Verdict{Unmet: FounderCanHost}
	}
	if v := DecideAgreement(s, now); !v.Permits() {
		return Verdict{Unmet: FounderAgrees, Cause: &v}
	}
	return permit()
}

// DecideAcceptance applies rule 3 at an instance that gets a proposal.
func DecideAcceptance(s *state.State, now state.Time, p *report.Proposal) Verdict {
	if v := DecideAgreement(s, now); !v.Permits() {
		return v
	}
	isUnchanged := p.Instance == s.ID && p.Revision == s.Revision()
	if p.Cluster == nil || !isUnchanged {
		return Verdict{Unmet: ReportIsCompared}
	}
	return permit()
}

// DecideProposal applies rule 3 at the founder that has proposed c. It decides whether the first replica may start.
func DecideProposal(s *state.State, c *report.Cluster, allHaveAccepted bool) Verdict {
	isStillProposing := s.Phase() == state.Proposing && c.Is(s.Cluster())
	switch {
	case !isStillProposing:
		return Verdict{Unmet: FounderStillFollows}
	case !allHaveAccepted:
		return Verdict{Unmet: AllAccept}
	case s.Leaving:
		return Verdict{Unmet: NotLeaving}
	}
	return permit()
}
