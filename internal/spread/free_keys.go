package spread

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// A member has a bounded number of claims under way, so a plan that turns out wrong wastes few of them. The bound grows
	// with the list, because plans are then less frequent.
	minClaimWindow   = 256
	keysPerClaimSlot = 20
	// A member steps in for others only within its window divided by stepInWindowDivisor. If the cluster is slow, all members
	// seem late to each other, and further claims would slow the cluster down more.
	stepInWindowDivisor = 4
)

func (r *round) findLeaderlessKeys() {
	for key, since := range r.view.freeSince {
		if r.isDueElseReplan(since.Add(leaderlessAfter)) {
			r.plan.Leaderless.Add(key)
		}
	}
	for key, since := range r.view.outsideSince {
		if r.isDueElseReplan(since.Add(leaderlessAfter)) {
			r.plan.Leaderless.Add(key)
			r.plan.HeldOutside.Add(key)
		}
	}
}

// placeFreeKeys claims this member's part of the keys without a holder. lastJoin is when a member last began to accept keys.
func (r *round) placeFreeKeys(lastJoin time.Time, c *ceiling) {
	ceiling, raisedAt := c.find(r)
	if !r.accepts() {
		return
	}
	room := ceiling - r.byID[r.local.Session].keys
	own, overdue := r.divideFreeKeys(lastJoin, raisedAt, ceiling)
	r.claimWithinLimits(own, overdue, room)
}

// divideFreeKeys adds the free keys to the holdings of their receivers. It returns the keys that this member should take by now:
// its own share, and the overdue keys of the other shares.
func (r *round) divideFreeKeys(lastJoin, raisedAt time.Time, ceiling int) (own, overdue []string) {
	free := slices.DeleteFunc(slices.Collect(maps.Keys(r.view.freeSince)), r.isClaimed)
	if len(free) == 0 {
		return nil, nil
	}
	// The members that are the least likely to crash come first. One that has just died stays New until its session expires.
	established := inState(r.members, Established)
	// Each death changes the order. So it separates a key that kills its process from the keys that have moved with it.
	var seed uint64
	for _, m := range r.members {
		seed += hashed(m.member.String()).hash
	}
	sortByHash(free, seed)
	shares := r.assign(free, ceiling, established, inState(r.members, New), lastResort(r.members))
	start := r.local.AcceptingSince
	if isColdStart := len(established) == 0; isColdStart {
		start = slices.MinFunc([]time.Time{lastJoin.Add(joinPatience), start.Add(maxJoinWait)}, time.Time.Compare)
	}
	if !r.isDueElseReplan(start) {
		return nil, nil
	}
	start = latest(start, raisedAt) // a member that the ceiling has held back is not late
	receivers := make([]*holding, len(shares))
	for i, s := range shares {
		receivers[i] = s.to
	}
	for _, s := range shares {
		if s.to.member == r.local.Session {
			own = s.keys
		} else {
			overdue = append(overdue, r.overdue(s.keys, start, newStepInOrder(r, receivers, s.to))...)
		}
	}
	return own, overdue
}

// claimWithinLimits claims as many of the free keys as the member's window has room for, beginning with its own. room is
// the number of keys that fit under the ceiling.
func (r *round) claimWithinLimits(own, overdue []string, room int) {
	underWay := 0
	for _, from := range r.local.Claims {
		if isFree := from.IsZero(); isFree {
			underWay++
		}
	}
	claimUpTo := func(window int, keys []string) {
		for _, key := range keys {
			if underWay < window && !r.local.Busy[key] && (room > 0 || r.isDueElseReplan(r.endOfWaitForOthers(r.view.freeSince[key]))) {
				r.claim(key, sessions.ID{})
				underWay++
				room--
			}
		}
	}
	window := max(minClaimWindow, r.local.List.Len()/keysPerClaimSlot)
	claimUpTo(window, own)
	claimUpTo(window/stepInWindowDivisor, overdue)
}

// overdue returns the keys of another member's share that this member should take by now. One member steps in for each key
// after claimPatience. Their number then doubles with each claimPatience, so that all members do not claim all keys at once.
func (r *round) overdue(share []string, start time.Time, order stepInOrder) (keys []string) {
	for _, key := range share {
		since := latest(r.view.freeSince[key], start)
		turns := 1 + bits.Len(uint(order.membersAhead(key)))
		if r.isDueElseReplan(since.Add(time.Duration(turns) * claimPatience)) {
			keys = append(keys, key)
		}
	}
	return keys
}

// A stepInOrder says when it is this member's turn to step in for a receiver that is late. The other receivers come first, and
// then the remaining members. Within each of these groups, every key has another order.
type stepInOrder struct {
	ahead       int // members in an earlier group
	index, size int // of this member's group
}

func newStepInOrder(r *round, receivers []*holding, late *holding) stepInOrder {
	self := r.byID[r.local.Session]
	others := slices.DeleteFunc(slices.Clone(receivers), func(m *holding) bool { return m == late })
	if index := slices.Index(others, self); index >= 0 {
		return stepInOrder{index: index, size: len(others)}
	}
	rest := slices.DeleteFunc(accepting(r.members), func(m *holding) bool { return slices.Contains(receivers, m) })
	return stepInOrder{ahead: len(others), index: slices.Index(rest, self), size: len(rest)}
}

// membersAhead returns how many members step in for a key before this member does.
func (o stepInOrder) membersAhead(key string) int {
	rotation := int(hashed(key).hash >> 16 & 0xffff) // the keys of a share have similar high bits
	return o.ahead + (o.index+rotation)%o.size
}
