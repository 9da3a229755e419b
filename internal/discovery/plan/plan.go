package plan

import (
	"cmp"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// retirementAge is the number of later replica IDs at which a member retires. It is well below members.RememberedIDs, so
// that its removal is still remembered by the replicas that knew it.
const retirementAge = members.RememberedIDs / 2

// MaxReplicas is the number of instances that host a replica, with or without a vote.
const MaxReplicas = limits.MaxVoters

// A StepKind says what a Step does.
type StepKind int

const (
	StepRemove  StepKind = iota + 1 // remove the member
	StepInvite                      // add a replica for the candidate at address
	StepPromote                     // make the member a voter
	StepRetire                      // tell the member to hand over its duties
	StepStop                        // stop the leader's own replica, the last one
)

// A Step is one change of the members.
type Step struct {
	Kind    StepKind
	ID      uint64
	Address string
	Reason  string
}

// A Situation is what the leader knows when it plans.
type Situation struct {
	Self        uint64
	HighestID   uint64        // of any member, present or removed
	Members     InstanceInfos // sorted by ID
	Candidates  InstanceInfos
	Unasked     bool // a listed address may be about to become a candidate
	StaleList   bool // the next answer of Discover may name a candidate
	HasUnlisted bool // see report.Roles
	Overdue     bool // the situation has been unsettled for too long to wait any further

	// The highest number of voters within timing.ProvenAge. After that time, the voters that still run are proven.
	RecentVoters int
}

// Classify marks the newcomers, and the member that must retire for its low ID. It precedes the other methods.
func (s Situation) Classify() {
	oldest := slices.Concat(s.Staying(), s.Candidates).oldestAge()
	s.Members.markNewcomers(oldest)
	s.Candidates.markNewcomers(oldest)
	first := &s.Members[0]
	hasOldID := first.ID+retirementAge < s.HighestID
	allStay := len(s.Staying()) == len(s.Members)
	if hasOldID && allStay {
		first.Leaving = s.Members[1:].Has(InstanceInfo.isProven)
	}
}

// Staying returns the members that respond, and are not on their way out.
func (s Situation) Staying() InstanceInfos { return s.Members.filter(InstanceInfo.stays) }

// IsUnsettled reports whether the choice of voters may change in a moment.
func (s Situation) IsUnsettled() bool {
	awaitsMember := s.Staying().Has(func(m InstanceInfo) bool { return !m.CaughtUp || m.Suspect })
	return s.Unasked || len(s.invitations()) > 0 || awaitsMember
}

// Steps returns the steps that are due, the most urgent first. The caller takes the first that succeeds, and plans again.
func (s Situation) Steps() (steps []Step) {
	needed := s.Staying().best(MaxReplicas)
	for _, m := range s.Members {
		switch {
		case m.Drained && s.awaitsLateVoter(m):
		case m.Drained:
			steps = append(steps, Step{StepRemove, m.ID, m.Address, m.whyRetired()})
		case m.Ended, !m.Voting && !m.stays():
			steps = append(steps, Step{StepRemove, m.ID, m.Address, "it has stopped"})
		case !m.Voting && !slices.Contains(needed, m):
			steps = append(steps, Step{StepRemove, m.ID, m.Address, "it is not needed"})
		}
	}
	return slices.Concat(steps, s.voteChanges(), s.invitations())
}

// awaitsLateVoter reports whether a drained voter keeps its vote until another voter has responded, or has been removed.
// Of five voters, two may fail. But if a healthy voter goes before the first failed voter, the second failure ends the
// quorum.
func (s Situation) awaitsLateVoter(drained InstanceInfo) bool {
	return !drained.Late && !drained.Overdue && s.Members.Has(func(m InstanceInfo) bool { return m.Late })
}

// invitations returns the step that adds a candidate, if one is needed or is better than a member.
func (s Situation) invitations() []Step {
	staying := s.Staying()
	for _, m := range slices.Concat(staying, s.Candidates).best(MaxReplicas) {
		if m.ID == 0 && len(staying) <= MaxReplicas {
			return []Step{{Kind: StepInvite, Address: m.Address}}
		}
	}
	return nil
}

// wantedVoters returns the members that should vote: an odd number, of which the proven ones are a quorum. But a
// cluster keeps its number of voters while it can, even if that gives newcomers the quorum.
func (s Situation) wantedVoters() InstanceInfos {
	able := s.Staying().filter(func(m InstanceInfo) bool { return m.CaughtUp }).best(limits.MaxVoters)
	voters := s.Members.filter(InstanceInfo.isVoter)
	if keepsSilentVoter(voters, able) {
		return voters
	}
	if len(able) == 0 {
		return able
	}
	proven := len(able.filter(InstanceInfo.isProven))
	quorum := min((len(able)+1)/2, max(proven, 1))
	trusted := able.trusted()
	if keptQuorum := (min(len(trusted), s.RecentVoters) + 1) / 2; keptQuorum > quorum {
		return trusted.best(2*keptQuorum - 1)
	}
	return able[:2*quorum-1]
}

// keepsSilentVoter reports whether a silent voter should keep its vote. Dropping it alone would not lower the quorum, and
// it may return.
func keepsSilentVoter(voters, able InstanceInfos) bool {
	absent := voters.filter(func(m InstanceInfo) bool { return m.Silent && !m.Ended && m.isProven() })
	onlyOneIsAbsent := len(absent) == 1 && len(able) == len(voters)-1
	hasOddVoters := len(voters)%2 == 1
	provenAreQuorum := 2*len(able.filter(InstanceInfo.isProven)) > len(voters)
	hasSubstitute := able.Has(func(m InstanceInfo) bool { return !m.Voting })
	return onlyOneIsAbsent && hasOddVoters && provenAreQuorum && !hasSubstitute
}

// voteChanges returns the next steps toward the wanted voters. If the proven voters are a quorum before and after, they
// are one throughout.
func (s Situation) voteChanges() (steps []Step) {
	voters := s.Members.filter(InstanceInfo.isVoter)
	wanted := s.wantedVoters()
	unwanted := voters.filter(func(m InstanceInfo) bool { return !m.Ended && !slices.Contains(wanted, m) })
	missing := wanted.filter(func(m InstanceInfo) bool { return !m.Voting && len(voters) < limits.MaxVoters })
	voterIsOverdue := unwanted.Has(func(m InstanceInfo) bool { return m.Overdue })

	// Only a loss of votes, or of the proven quorum, is worth waiting for a better choice.
	mayImprove := s.IsUnsettled() && !s.Overdue && !voterIsOverdue
	losesVotes := len(wanted) < len(voters)
	mayLoseProvenQuorum := !wanted.Has(InstanceInfo.isProven) || s.isUncertain(voters, wanted, missing)
	waits := mayImprove && (losesVotes || mayLoseProvenQuorum)

	// A silent voter goes first, since the other voters may be needed for the quorum until then.
	silent := unwanted.filter(func(m InstanceInfo) bool { return m.Silent })
	removalLowersQuorum := len(voters)%2 == 0
	delaysDrainedVoter := voters.Has(func(m InstanceInfo) bool { return m.Drained })
	if len(silent) > 0 && (!waits || removalLowersQuorum || delaysDrainedVoter) {
		return []Step{{StepRemove, silent[0].ID, silent[0].Address, "it does not respond"}}
	}
	if waits {
		return nil
	}

	lastMemberLeaves := len(s.Members) == 1 && len(wanted) == 0
	awaitsList := s.StaleList && !voterIsOverdue
	if lastMemberLeaves && !s.IsUnsettled() && !awaitsList {
		return []Step{{Kind: StepStop, ID: s.Self}}
	}

	provenAreQuorum := 2*len(voters.filter(InstanceInfo.isProven)) > len(voters)
	retiresNewcomerFirst := provenAreQuorum && unwanted.Has(InstanceInfo.isNewcomer)
	if len(missing) > 0 && (missing[0].isProven() || !retiresNewcomerFirst) {
		steps = []Step{{Kind: StepPromote, ID: missing[0].ID, Address: missing[0].Address}}
		if !voterIsOverdue {
			return steps
		}
	}

	removalIsPending := voters.Has(func(m InstanceInfo) bool { return m.Retiring || m.Ended })
	mayBePending := voters.Has(func(m InstanceInfo) bool { return m.Outdated && !m.Suspect })
	if len(unwanted) == 0 || len(voters) == 1 || removalIsPending || mayBePending {
		return steps
	}
	return append(steps, s.retirement(unwanted)...)
}

// isUncertain reports whether the next promotion may rest on a wrong guess. A member of which a new leader has no report
// passes for proven, but is no reason to raise the quorum with newcomers.
func (s Situation) isUncertain(voters, wanted, missing InstanceInfos) bool {
	raisesQuorum := len(voters)%2 == 1
	restoresVoters := len(wanted) <= s.RecentVoters
	promotesNewcomer := len(missing) > 0 && missing[0].isNewcomer()
	lacksReport := wanted.Has(func(m InstanceInfo) bool { return m.Age == 0 })
	return raisesQuorum && !restoresVoters && promotesNewcomer && lacksReport
}

// retirement returns the step that retires one of the unwanted voters. The leader goes late, so that leadership moves once.
func (s Situation) retirement(unwanted InstanceInfos) []Step {
	next := slices.MinFunc(unwanted, func(a, b InstanceInfo) int {
		return cmp.Or(prefer(a.Overdue, b.Overdue), prefer(a.newcomer, b.newcomer), prefer(a.Leaving, b.Leaving), prefer(a.ID != s.Self, b.ID != s.Self),
			cmp.Compare(b.Crashes, a.Crashes), cmp.Compare(a.Age, b.Age))
	})
	remaining := s.Members.filter(func(m InstanceInfo) bool { return m.Voting && m.ID != next.ID })
	responding := remaining.filter(func(m InstanceInfo) bool { return !m.Suspect })
	losesQuorum := !next.Suspect && 2*len(responding) <= len(remaining)
	switch {
	case losesQuorum && !s.Overdue: // its vote is needed to remove the voters that have just crashed
		return nil
	case next.Leaving:
		return []Step{{StepRetire, next.ID, next.Address, next.whyRetired()}}
	case len(responding) == 0: // no voter is known to take its slots
		return nil
	case !s.Overdue && s.Staying().Has(func(m InstanceInfo) bool { return m.Voting && m.Suspect }): // the quorum may need it
		return nil
	}
	return []Step{{StepRetire, next.ID, next.Address, next.whyRetired()}}
}

// Roles returns what the leader announces of its plan.
func (s Situation) Roles() *report.Roles {
	r := &report.Roles{Newcomers: s.Members.filter(InstanceInfo.isNewcomer).ids(), HasUnlisted: s.HasUnlisted}
	isDecided := s.Overdue || !s.IsUnsettled()
	promotionIsDue := s.wantedVoters().Has(func(m InstanceInfo) bool { return !m.Voting })
	if isDecided && !promotionIsDue {
		r.NonVoters = s.Staying().filter(func(m InstanceInfo) bool { return m.CaughtUp && !m.Voting }).ids()
	}
	return r
}

// whyRetired says for the log why a voter that still runs gives up its vote.
func (m InstanceInfo) whyRetired() string {
	if m.Leaving {
		return "it is shutting down"
	}
	return "its vote is not needed"
}
