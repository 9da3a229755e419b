package spread

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// A round holds the inputs of one plan, the loads that follow from them, and the plan so far.
type round struct {
	view  *View
	local Local
	now   time.Time

	// members is ordered newest first. So a tie goes to the member that a rolling update will not replace.
	members []*load
	byID    map[sessions.ID]*load
	plan    Plan
}

func newRound(view *View, local Local, now time.Time) *round {
	r := &round{view: view, local: local, now: now, byID: make(map[sessions.ID]*load, len(view.members))}
	for _, m := range slices.Backward(view.members) {
		l := &load{member: m.session, state: m.state, listed: m.listed}
		r.members = append(r.members, l)
		r.byID[m.session] = l
		if m.session != local.Session && m.state.Accepts() {
			r.plan.HasOtherReceiver = true
		}
	}
	// The keys that this member does not list count too. So all members see the same loads, and the keys come to rest.
	for key, l := range view.locks {
		if owner := r.nextOwner(l); owner != nil && !r.isClaimed(key) {
			owner.keys++
		}
	}
	if self := r.byID[local.Session]; self != nil {
		self.keys += len(local.Claims)
	}
	return r
}

// nextOwner returns the member that waits for the lock, or else the member that holds it, or nil.
func (r *round) nextOwner(l *lock) *load {
	if len(l.waiters) > 0 && r.byID[l.successor()] != nil {
		return r.byID[l.successor()]
	}
	return r.byID[l.holder()]
}

// stateOf returns the state of a member, or "" for any other session.
func (r *round) stateOf(session sessions.ID) State {
	if m := r.byID[session]; m != nil {
		return m.state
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

// hasPassed reports whether a time has come. If it has not, the member plans again at that time.
func (r *round) hasPassed(t time.Time) bool {
	if !r.now.Before(t) {
		return true
	}
	if r.plan.Next.IsZero() || t.Before(r.plan.Next) {
		r.plan.Next = t
	}
	return false
}

// takeFree claims up to limit of the free keys, and returns how many it has claimed.
func (r *round) takeFree(keys []string, limit int) (count int) {
	for _, key := range keys {
		if count < limit && !r.local.Busy[key] {
			r.plan.Take = append(r.plan.Take, Claim{Key: key})
			count++
		}
	}
	return count
}

// unplacedKeys returns the listed keys that are free, and those that their holders want to give away.
func (r *round) unplacedKeys() (free, abandoned []string) {
	for _, k := range r.local.List.all() {
		l := r.view.locks[k.key]
		if l == nil {
			free = append(free, k.key)
			continue
		}
		state := r.stateOf(l.holder())
		if isLeaving := state == Stopping || state == Unhealthy; isLeaving && r.mayQueueFor(k.key, l) {
			abandoned = append(abandoned, k.key)
		}
	}
	return free, abandoned
}

func (r *round) mayQueueFor(key string, l *lock) bool {
	return len(l.waiters) == 0 && !r.isClaimed(key)
}

// placeAbandonedKeys divides the keys of the members that leave. New members get their part, so that in a rolling update
// the keys go straight to the pods that stay.
func (r *round) placeAbandonedKeys(keys []string) {
	receivers := willingReceivers(r.members)
	for i, share := range fill(receivers, len(keys)) {
		if receivers[i].member == r.local.Session && r.accepts() {
			for _, key := range keys[:share] {
				r.plan.Take = append(r.plan.Take, Claim{Key: key, From: r.view.locks[key].holder()})
			}
		}
		keys = keys[share:]
	}
}

// movableKeys returns the listed keys of each holder that nobody waits for. The keys that have run longest come first, so
// that no key moves much more often than the others.
func (r *round) movableKeys() map[sessions.ID][]string {
	movable := make(map[sessions.ID][]string)
	for _, k := range r.local.List.all() {
		if l := r.view.locks[k.key]; l != nil && r.mayQueueFor(k.key, l) {
			movable[l.holder()] = append(movable[l.holder()], k.key)
		}
	}
	for _, keys := range movable {
		slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(r.view.locks[a].token, r.view.locks[b].token) })
	}
	return movable
}

// giveUpKeys finds the keys that this member should pass on, and the claims that have become pointless.
func (r *round) giveUpKeys() {
	for key, l := range r.view.locks {
		if len(l.waiters) > 0 && r.shouldGiveUp(key, l) {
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
	return r.stateOf(l.successor()).Accepts() && r.hasPassed(l.grantedAt.Add(minTerm))
}
