package discovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// This file has the rules by which the leader chooses the voters. See docs/design/discovery.md, "Choosing the voters".

// retirementAge is the number of later replica IDs at which a voter retires. It is well below members.RememberedIDs, so
// that its removal is still remembered by the replicas that knew it.
const retirementAge = members.RememberedIDs / 2

// A situation is what the leader knows when it plans.
type situation struct {
	self       uint64
	highestID  uint64       // of any member, present or removed
	members    []memberInfo // sorted by ID
	candidates []candidate  // the instances that could host a replica
	unasked    bool         // a listed address has neither answered nor failed yet, and may be another candidate
}

type candidate struct {
	address, zone string
	uptime        time.Duration
}

type memberInfo struct {
	id uint64
	candidate
	voting   bool // it votes in every group
	caughtUp bool
	silent   bool // it does not respond
	ended    bool // it will never respond: its address is unlisted or answers without it, or some group has removed it
	leaving  bool // its instance is shutting down
	overdue  bool // and has waited long enough for a substitute
	retiring bool
	drained  bool
}

func (m memberInfo) stays() bool { return !m.silent && !m.ended && !m.leaving && !m.retiring }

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

// plan returns the steps that are due, the most urgent first. The caller takes the first that succeeds, and plans again.
func plan(s situation) (steps []step) {
	s.markOldestVoter()
	for _, m := range s.members {
		switch {
		case m.drained:
			steps = append(steps, step{stepRemove, m.id, m.address, "it has retired"})
		case m.ended, !m.voting && (m.silent || m.leaving):
			steps = append(steps, step{stepRemove, m.id, m.address, "it has stopped"})
		}
	}
	hasVacancy := len(s.filter(func(m memberInfo) bool { return m.voting })) < limits.MaxVoters
	for _, m := range s.filter(func(m memberInfo) bool { return hasVacancy && !m.voting && m.caughtUp && m.stays() }) {
		steps = append(steps, step{kind: stepPromote, id: m.id, address: m.address})
	}
	if c, ok := s.bestCandidate(); ok {
		steps = append(steps, step{kind: stepInvite, address: c.address})
	}
	return slices.Concat(steps, s.replaceVoters(), s.removeSurplus())
}

func (s situation) filter(match func(memberInfo) bool) []memberInfo {
	return slices.DeleteFunc(slices.Clone(s.members), func(m memberInfo) bool { return !match(m) })
}

// markOldestVoter treats the voter with the lowest ID as leaving if it has reached retirementAge, and all is well.
func (s *situation) markOldestVoter() {
	oldest := s.members[0]
	if oldest.voting && oldest.id+retirementAge < s.highestID && len(s.members) > 1 && len(s.filter(memberInfo.stays)) == len(s.members) {
		s.members = slices.Clone(s.members)
		s.members[0].leaving = true
	}
}

// zoneSizes returns the number of members that stay in each zone, and the largest of those numbers.
func (s situation) zoneSizes() (sizes map[string]int, largest int) {
	sizes = make(map[string]int)
	for _, m := range s.filter(memberInfo.stays) {
		sizes[m.zone]++
		largest = max(largest, sizes[m.zone])
	}
	return sizes, largest
}

// bestCandidate returns the instance to invite, if one is needed or would spread the voters better.
func (s situation) bestCandidate() (best candidate, ok bool) {
	if len(s.candidates) == 0 {
		return best, false
	}
	sizes, largest := s.zoneSizes()
	best = slices.MinFunc(s.candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(sizes[a.zone], sizes[b.zone]), cmp.Compare(a.uptime, b.uptime))
	})
	staying := len(s.filter(memberInfo.stays))
	spreadsBetter := staying == limits.MaxVoters && staying == len(s.members) && sizes[best.zone]+1 < largest
	return best, staying < limits.MaxVoters || spreadsBetter
}

// replaceVoters returns the step that gives the vote of a silent or leaving member to its substitute, or that drops the
// vote if a member is leaving and there is no substitute.
func (s situation) replaceVoters() []step {
	voters := s.filter(func(m memberInfo) bool { return m.voting })
	silent := s.filter(func(m memberInfo) bool { return m.voting && m.silent && !m.ended })
	leaving := s.filter(func(m memberInfo) bool { return m.voting && !m.silent && !m.ended && (m.leaving || m.retiring) })
	substitutes := s.filter(func(m memberInfo) bool { return !m.voting && m.stays() })
	// With a vacancy, a substitute is promoted first. Without one, it waits for a voter to go.
	substituteWaits := len(voters) >= limits.MaxVoters && slices.ContainsFunc(substitutes, func(m memberInfo) bool { return m.caughtUp })
	noSubstitute := len(substitutes) == 0 && len(s.candidates) == 0 && !s.unasked
	isDue := substituteWaits || len(leaving) > 0 && (noSubstitute || slices.ContainsFunc(leaving, func(m memberInfo) bool { return m.overdue }))
	switch {
	case !isDue:
		return nil
	case len(silent) > 0: // first, since the leaving voters may be needed for the quorum until then
		return []step{{stepRemove, silent[0].id, silent[0].address, "it is silent"}}
	case len(leaving) == 0 || slices.ContainsFunc(s.members, func(m memberInfo) bool { return m.retiring }):
		return nil
	case len(voters) == 1 && len(s.members) == 1 && noSubstitute:
		return []step{{kind: stepStop, id: s.self}}
	case len(voters) == 1:
		return nil
	}
	next := leaving[0]
	if next.id == s.self { // the leader goes last, so that leadership moves once
		next = leaving[len(leaving)-1]
	}
	return []step{{stepRetire, next.id, next.address, "it is leaving"}}
}

// removeSurplus returns the step that drops a member of the largest zone, if more would stay than can vote.
func (s situation) removeSurplus() []step {
	staying := s.filter(memberInfo.stays)
	if len(staying) <= limits.MaxVoters || slices.ContainsFunc(s.members, func(m memberInfo) bool { return m.retiring }) {
		return nil
	}
	sizes, largest := s.zoneSizes()
	crowded := slices.DeleteFunc(slices.Clone(staying), func(m memberInfo) bool { return sizes[m.zone] < largest })
	if i := slices.IndexFunc(crowded, func(m memberInfo) bool { return !m.voting }); i >= 0 {
		return []step{{stepRemove, crowded[i].id, crowded[i].address, "it is not needed"}}
	}
	if slices.ContainsFunc(staying, func(m memberInfo) bool { return !m.caughtUp }) {
		return nil
	}
	oldest := slices.MaxFunc(crowded, func(a, b memberInfo) int { return cmp.Compare(a.uptime, b.uptime) })
	return []step{{stepRetire, oldest.id, oldest.address, "its zone has too many votes"}}
}
