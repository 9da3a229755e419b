package spread

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// A round holds the inputs of one plan, the holdings that follow from them, and the plan so far.
type round struct {
	view  *View
	local Local
	now   time.Time

	// members is ordered by a hash of the prefix and the process. So each spread gives its ties to other processes.
	members     []*holding
	newestFirst []*holding
	byID        map[sessions.ID]*holding
	// hasLoads says that the members balance their loads, and not their numbers of keys.
	hasLoads      bool
	areLoadsAdded bool
	plan          Plan
}

func newRound(view *View, local Local, now time.Time) *round {
	r := &round{view: view, local: local, now: now, byID: make(map[sessions.ID]*holding, len(view.members))}
	for i := range slices.Backward(view.members) {
		m := &view.members[i]
		// The keys that this member does not list count too. So all members see the same holdings, and the keys come to rest.
		l := &holding{member: m.session, report: &m.report, replacement: m.replacement, keys: len(view.heldBy[m.session])}
		r.newestFirst = append(r.newestFirst, l)
		r.byID[m.session] = l
		if m.session != local.Session && m.report.State.Accepts() {
			r.plan.OthersAccept = true
		}
	}
	r.members = slices.Clone(r.newestFirst)
	prefixHash := hashed(view.prefix).hash
	slices.SortStableFunc(r.members, func(a, b *holding) int { return cmp.Compare(rank(prefixHash, a.member), rank(prefixHash, b.member)) })
	for _, release := range view.released {
		if now.Sub(release.at) < releasePatience { // the key is probably between two terms
			r.countAsMoved(sessions.ID{}, release.by)
		}
	}
	for _, l := range view.awaited {
		r.countAsMoved(l.holder(), r.nextOwner(l))
	}
	for key := range local.Claims {
		r.countAsMoved(r.nextOwner(view.locks[key]), local.Session)
	}
	r.hasLoads = r.usesLoads()
	return r
}

// usesLoads reports whether the members balance their loads. A member of a release that knows no loads would undo each move
// for them, and would divide keys in another way. So beside such a member, all members count keys.
func (r *round) usesLoads() bool {
	if slices.ContainsFunc(r.members, func(m *holding) bool { return m.report.Load == nil }) {
		return false
	}
	return len(r.view.loads) > 0 || slices.ContainsFunc(r.members, func(m *holding) bool { return m.report.Load.IsUsed })
}

// addLoads adds the loads of the keys to the holdings, once. That takes time for each key, and most plans do not need it.
func (r *round) addLoads() {
	if r.areLoadsAdded {
		return
	}
	r.areLoadsAdded = true
	for key, load := range r.view.loads {
		owner := r.nextOwner(r.view.locks[key])
		if release, ok := r.view.released[key]; ok && r.now.Sub(release.at) < releasePatience {
			owner = release.by
		}
		if r.isClaimed(key) {
			owner = r.local.Session
		}
		if m := r.byID[owner]; m != nil {
			m.addLoad(load)
		}
	}
}

// rank returns a number that depends only on the seed and the member's process, and that seems random.
func rank(seed uint64, member sessions.ID) uint64 {
	return rand.NewPCG(seed, member.Replica).Uint64()
}

// countAsMoved moves one key between the holdings of two sessions, which need not be members.
func (r *round) countAsMoved(from, to sessions.ID) {
	if m := r.byID[from]; m != nil {
		m.keys--
	}
	if m := r.byID[to]; m != nil {
		m.keys++
	}
}

// nextOwner returns the member that waits for the lock, or else its holder. It returns the zero ID for a nil lock.
func (r *round) nextOwner(l *lock) sessions.ID {
	switch {
	case l == nil:
		return sessions.ID{}
	case r.byID[l.successor()] != nil:
		return l.successor()
	}
	return l.holder()
}

// stateOf returns the state of a member, or "" for any other session.
func (r *round) stateOf(session sessions.ID) State {
	if m := r.byID[session]; m != nil {
		return m.report.State
	}
	return ""
}

func (r *round) isClaimed(key string) bool {
	_, ok := r.local.Claims[key]
	return ok
}

// accepts reports whether this member may take keys. The other members must know that too, or they would not give it any.
func (r *round) accepts() bool {
	return r.local.State.Accepts() && r.stateOf(r.local.Session).Accepts()
}

// isDueElseReplan reports whether a time has come. If it has not, the member plans again at that time.
func (r *round) isDueElseReplan(t time.Time) bool {
	if !r.now.Before(t) {
		return true
	}
	r.planAgainAt(t)
	return false
}

func (r *round) planAgainAt(t time.Time) {
	if r.plan.Next.IsZero() || t.Before(r.plan.Next) {
		r.plan.Next = t
	}
}

// claim requests a key. from is its holder, or the zero ID.
func (r *round) claim(key string, from sessions.ID) {
	r.plan.Take = append(r.plan.Take, Claim{Key: key, From: from, Load: r.view.loads[key], History: r.historyOf(key)})
}

func (r *round) historyOf(key string) History {
	return r.view.histories.of(key, r.view.locks[key], r.now).History
}

// movableKeys returns the listed keys of a holder that nobody waits for, in no order.
func (r *round) movableKeys(holder sessions.ID) (keys []string) {
	for key, l := range r.view.heldBy[holder] {
		if len(l.waiters) == 0 && !r.isClaimed(key) && r.local.List.Has(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// oldestKeys returns the movable keys of a holder. The keys that have run longest come first, so that no key moves much
// more often than the others. A key that may kill its process stays where it is, or its wait would begin again.
func (r *round) oldestKeys(holder sessions.ID) []string {
	keys := slices.DeleteFunc(r.movableKeys(holder), func(key string) bool { return r.historyOf(key).Deaths >= suspectDeaths })
	slices.SortFunc(keys, func(a, b string) int {
		return cmp.Or(cmp.Compare(r.view.locks[a].token, r.view.locks[b].token), strings.Compare(a, b))
	})
	return keys
}

// giveUpKeys finds the keys that this member should pass on, and the claims that have become pointless.
func (r *round) giveUpKeys() {
	for key, l := range r.view.awaited {
		if r.shouldGiveUp(key, l) {
			r.plan.GiveUp = append(r.plan.GiveUp, key)
		}
	}
	slices.Sort(r.plan.GiveUp)
}

func (r *round) shouldGiveUp(key string, l *lock) bool {
	if from, isClaimed := r.local.Claims[key]; isClaimed {
		// Two members can pick the same key while the members change. The slower one then waits behind the faster one.
		hasNewHolder := len(l.holders) > 0 && l.holder() != from
		return hasNewHolder && l.successor() == r.local.Session
	}
	switch {
	case len(l.holders) == 0 || l.holder() != r.local.Session:
		return false
	case r.local.State == Stopping:
		return true
	}
	// A waiter that is not a member is a candidate of election.Run, which waits for every key.
	successor := r.stateOf(l.successor())
	return (successor.Accepts() || successor == Failing) && r.isDueElseReplan(l.grantedAt.Add(minTerm))
}
