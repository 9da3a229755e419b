package discovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// This file has the rules by which the leader chooses the voters. See docs/design/discovery.md, "Choosing the voters".

// retirementAge is the number of later replica IDs at which a member retires. It is well below members.RememberedIDs, so
// that its removal is still remembered by the replicas that knew it.
const retirementAge = members.RememberedIDs / 2

// maxReplicas is the number of instances that host a replica, with or without a vote.
const maxReplicas = limits.MaxVoters

type stepKind int

const (
	stepRemove  stepKind = iota + 1 // remove the member
	stepInvite                      // add a replica for the candidate at address
	stepPromote                     // make the member a voter
	stepRetire                      // tell the member to hand over its duties
	stepStop                        // stop the leader's own replica, the last one
)

// A step is one change of the members.
type step struct {
	kind    stepKind
	id      uint64
	address string
	reason  string
}

// A situation is what the leader knows when it plans.
type situation struct {
	self       uint64
	highestID  uint64        // of any member, present or removed
	members    instanceInfos // sorted by ID
	candidates instanceInfos
	unasked    bool // a listed address may be about to become a candidate
	staleList  bool // the next answer of Discover may name a candidate
	overdue    bool // the situation has been unsettled for too long to wait any further

	// The highest number of voters within timing.ProvenAge. After that time, the voters that still run are proven.
	recentVoters int
}

// classify marks the newcomers, and the member that must retire for its low ID. It precedes the other methods.
func (s situation) classify() {
	var oldest time.Duration
	for _, m := range slices.Concat(s.staying(), s.candidates) {
		oldest = max(oldest, m.age+m.reportAge)
	}
	s.members.markNewcomers(oldest)
	s.candidates.markNewcomers(oldest)
	if first := &s.members[0]; first.id+retirementAge < s.highestID && len(s.staying()) == len(s.members) {
		first.leaving = s.members[1:].has(instanceInfo.isProven)
	}
}

func (s situation) staying() instanceInfos { return s.members.filter(instanceInfo.stays) }

// isUnsettled reports whether the choice of voters may change in a moment.
func (s situation) isUnsettled() bool {
	return s.unasked || len(s.invitations()) > 0 || s.staying().has(func(m instanceInfo) bool { return !m.caughtUp || m.suspect })
}

// plan returns the steps that are due, the most urgent first. The caller takes the first that succeeds, and plans again.
func (s situation) plan() (steps []step) {
	needed := s.staying().best(maxReplicas)
	for _, m := range s.members {
		switch {
		case m.drained:
			steps = append(steps, step{stepRemove, m.id, m.address, m.whyRetired()})
		case m.ended, !m.voting && !m.stays():
			steps = append(steps, step{stepRemove, m.id, m.address, "it has stopped"})
		case !m.voting && !slices.Contains(needed, m):
			steps = append(steps, step{stepRemove, m.id, m.address, "it is not needed"})
		}
	}
	return slices.Concat(steps, s.voteChanges(), s.invitations())
}

// invitations returns the step that adds a candidate, if one is needed or is better than a member.
func (s situation) invitations() []step {
	staying := s.staying()
	for _, m := range slices.Concat(staying, s.candidates).best(maxReplicas) {
		if m.id == 0 && len(staying) <= maxReplicas {
			return []step{{kind: stepInvite, address: m.address}}
		}
	}
	return nil
}

// wantedVoters returns the members that should vote: an odd number, of which the proven ones are a quorum. But a
// cluster keeps its number of voters while it can, even if that gives newcomers the quorum.
func (s situation) wantedVoters() instanceInfos {
	able := s.staying().filter(func(m instanceInfo) bool { return m.caughtUp }).best(limits.MaxVoters)
	voters, proven := s.members.filter(instanceInfo.isVoter), len(able.filter(instanceInfo.isProven))
	absent := voters.filter(func(m instanceInfo) bool { return m.silent && !m.ended && m.isProven() })
	switch {
	case len(absent) == 1 && len(voters)%2 == 1 && 2*proven > len(voters) && len(able) == len(voters)-1 && len(able.filter(instanceInfo.isVoter)) == len(able):
		return voters // dropping the silent one alone would not lower the quorum, and it may return
	case len(able) == 0, slices.Concat(s.staying(), s.candidates).has(func(m instanceInfo) bool { return m.needsVote }):
		return able
	}
	quorum := min((len(able)+1)/2, max(proven, 1))
	trusted := able.filter(instanceInfo.isTrusted)
	if keptQuorum := (min(len(trusted), s.recentVoters) + 1) / 2; keptQuorum > quorum {
		return trusted.best(2*keptQuorum - 1)
	}
	return able[:2*quorum-1]
}

// voteChanges returns the next steps toward the wanted voters. If the proven voters are a quorum before and after, they
// are one throughout.
func (s situation) voteChanges() (steps []step) {
	voters, wanted := s.members.filter(instanceInfo.isVoter), s.wantedVoters()
	unwanted := voters.filter(func(m instanceInfo) bool { return !m.ended && !slices.Contains(wanted, m) })
	silent := unwanted.filter(func(m instanceInfo) bool { return m.silent })
	missing := wanted.filter(func(m instanceInfo) bool { return !m.voting && len(voters) < limits.MaxVoters })
	isOverdue := unwanted.has(func(m instanceInfo) bool { return m.overdue })
	// Only a loss of votes, or of the proven quorum, is worth waiting for a better choice.
	waits := s.isUnsettled() && !s.overdue && !isOverdue && (len(wanted) < len(voters) || !wanted.has(instanceInfo.isProven) || s.isUncertain(voters, wanted, missing))
	provenAreQuorum := 2*len(voters.filter(instanceInfo.isProven)) > len(voters)
	retiresNewcomerFirst := provenAreQuorum && unwanted.has(instanceInfo.isNewcomer)
	switch {
	case len(silent) > 0 && (!waits || len(voters)%2 == 0): // first, since the others may be needed for the quorum until then
		return []step{{stepRemove, silent[0].id, silent[0].address, "it does not respond"}}
	case waits:
		return nil
	case len(s.members) == 1 && len(wanted) == 0 && !s.isUnsettled() && (!s.staleList || isOverdue):
		return []step{{kind: stepStop, id: s.self}}
	case len(missing) > 0 && (missing[0].isProven() || !retiresNewcomerFirst):
		if steps = []step{{kind: stepPromote, id: missing[0].id, address: missing[0].address}}; !isOverdue {
			return steps
		}
	}
	if len(unwanted) == 0 || len(voters) == 1 || voters.has(func(m instanceInfo) bool { return m.retiring || m.ended }) {
		return steps
	}
	return append(steps, s.retirement(unwanted)...)
}

// isUncertain reports whether the next promotion may rest on a wrong guess. A member of which a new leader has no report
// passes for proven, but is no reason to raise the quorum with newcomers.
func (s situation) isUncertain(voters, wanted, missing instanceInfos) bool {
	raisesQuorum := len(voters)%2 == 1
	restoresVoters := len(wanted) <= s.recentVoters
	promotesNewcomer := len(missing) > 0 && missing[0].isNewcomer()
	lacksReport := wanted.has(func(m instanceInfo) bool { return m.age == 0 })
	return raisesQuorum && !restoresVoters && promotesNewcomer && lacksReport
}

// retirement returns the step that retires one of the unwanted voters. The leader goes late, so that leadership moves once.
func (s situation) retirement(unwanted instanceInfos) []step {
	next := slices.MinFunc(unwanted, func(a, b instanceInfo) int {
		return cmp.Or(prefer(a.overdue, b.overdue), prefer(a.newcomer, b.newcomer), prefer(a.leaving, b.leaving), prefer(a.id != s.self, b.id != s.self),
			cmp.Compare(b.crashes, a.crashes), cmp.Compare(a.age, b.age))
	})
	remaining := s.members.filter(func(m instanceInfo) bool { return m.voting && m.id != next.id })
	responding := remaining.filter(func(m instanceInfo) bool { return !m.suspect })
	losesQuorum := !next.suspect && 2*len(responding) <= len(remaining)
	switch {
	case losesQuorum && !s.overdue: // its vote is needed to remove the voters that have just crashed
		return nil
	case next.leaving:
		return []step{{stepRetire, next.id, next.address, next.whyRetired()}}
	case !s.overdue && s.staying().has(func(m instanceInfo) bool { return m.voting && m.suspect }): // the quorum may need it
		return nil
	}
	return []step{{stepRetire, next.id, next.address, next.whyRetired()}}
}

// roles returns what the leader announces of its plan.
func (s situation) roles() *report.Roles {
	r := &report.Roles{Newcomers: s.members.filter(instanceInfo.isNewcomer).ids()}
	if (s.overdue || !s.isUnsettled()) && !s.wantedVoters().has(func(m instanceInfo) bool { return !m.voting }) {
		r.NonVoters = s.staying().filter(func(m instanceInfo) bool { return m.caughtUp && !m.voting }).ids()
	}
	return r
}
