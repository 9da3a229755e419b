package rules

import (
	"cmp"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// A Founding is the decision whether to propose a cluster. The zero value means that no founding falls to this instance.
type Founding struct {
	// At most one of these three fields is set.
	Silent   []string // the listed addresses that must respond first
	Obstacle string   // what else the founder waits for
	Propose  bool

	Others []*report.Report // with Propose, the judged report of each instance that must accept
}

// DecideFounding applies rules 1 and 2 at the founder.
func DecideFounding(s *state.State, now state.Time) Founding {
	if s.HasLeader(now) || s.Phase() == state.Proposing || !IsFounder(s, now) {
		return Founding{}
	}
	own := OwnReport(s, now)
	reports := []*report.Report{own}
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
		reports = append(reports, &judged)
	}

	obstacle := judge(reports, s.Times.Stuck)
	if own.CannotFound {
		obstacle = health.Advise(fmt.Sprintf("%s cannot host a replica: %v", own.Name(), s.HostErr), health.DirAdvice)
	}
	switch {
	case s.List.KeepsChanging(): // the founder's own obstacle says more than the silent addresses of a sample
		return Founding{Obstacle: obstacle}
	case len(silent) > 0:
		return Founding{Silent: silent}
	case obstacle != "":
		return Founding{Obstacle: obstacle}
	}
	return Founding{Propose: true, Others: reports[1:]}
}

// Obstacle says why this instance would not agree to a new cluster, or returns "" if it would.
func Obstacle(s *state.State, now state.Time) string {
	l := s.List
	settle := s.Times.Settle
	switch {
	case s.Leaving:
		return "it is shutting down"
	case s.Phase() == state.Proposing:
		return "it is bootstrapping a new cluster"
	case s.Cluster() != nil && s.Quiet(now) < settle:
		return fmt.Sprintf("it is waiting up to %v for a leader of its cluster", settle)
	case s.ListProblem() != "":
		return s.ListProblem()
	case l.KeepsChanging():
		return health.Advise("the discovery list keeps changing", "Check that each lookup returns all instances, not a sample")
	case !l.Settled(settle):
		return health.Advise("the discovery list is new or has just changed", fmt.Sprintf("Wait: the list must stay the same for %v", settle))
	}
	return cmp.Or(omission(s, now, s.Sightings), hiddenProcess(s, s.Recent))
}

// hiddenProcess names a recent process that the list lacks, or returns "".
func hiddenProcess(s *state.State, recent list.RecentProcesses) string {
	hidden := recent.HiddenBy(s.List)
	if len(hidden) == 0 {
		return ""
	}
	return health.Advise(s.NameOf(hidden[0])+" is not listed, but may have restarted since DNS cached the discovery list",
		fmt.Sprintf("Wait up to %v for the cached list to expire", s.List.AnswerAge()))
}

// omission names an instance that the list lacks although it may be running, or returns "".
func omission(s *state.State, now state.Time, members list.Sightings) string {
	isMissing := func(r *report.Report) bool { return !s.List.Has(r.Address) && mayBelong(s, now, r) }
	if r := s.FindReport(now, isMissing); r != nil { // rule 1
		return health.Advise(r.Name()+" is running, but is missing from the discovery list",
			health.ListAdvice+". If that instance belongs to another deployment, give each deployment its own Options.Cluster")
	}
	if address := unlistedWithOtherCredentials(s); address != "" { // rule 1, for a process that cannot send a report
		return health.Advise(s.NameOf(address)+" is running with other credentials, and has left the discovery list",
			"If that process belongs to this deployment, correct the secret and the list. Otherwise restart this instance")
	}
	return cmp.Or(hiddenProcess(s, s.Recent.From(list.Promised)), members.Obstacle(s.List, s.NameOf)) // rule 2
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
		hasOtherCredentials := peer.MismatchOf(p.Err) != 0
		isLowest := found == "" || address < found
		if hasLeft && hasOtherCredentials && isLowest {
			found = address
		}
	}
	return found
}

// Refusal applies rule 3 at an instance that gets a proposal. It says why the instance must refuse, or returns "".
func Refusal(s *state.State, now state.Time, p *report.Proposal) string {
	if obstacle := Obstacle(s, now); obstacle != "" {
		return obstacle
	}
	isUnchanged := p.Instance == s.ID && p.Revision == s.Revision()
	if p.Cluster == nil || !isUnchanged {
		return "it has changed since its last report"
	}
	return ""
}

// A ProposalResult is what a founder does once its proposal has been answered.
type ProposalResult int

const (
	ProposalOutdated ProposalResult = iota // do nothing: the founder has given the proposal up already
	ProposalFailed                         // give the proposal up
	ProposalAgreed                         // start the first replica
)

// DecideProposal applies rule 3 at the founder that has proposed c.
func DecideProposal(s *state.State, c *report.Cluster, allHaveAccepted bool) ProposalResult {
	isStillProposing := s.Phase() == state.Proposing && c.Is(s.Cluster())
	switch {
	case !isStillProposing:
		return ProposalOutdated
	case !allHaveAccepted || s.Leaving:
		return ProposalFailed
	}
	return ProposalAgreed
}
