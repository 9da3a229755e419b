package spread

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// Members that start together should share the keys at once. So while no member is established, free keys wait until no
	// member has joined for joinPatience. They wait for maxJoinWait at most.
	joinPatience = time.Second
	maxJoinWait  = 5 * time.Second
	// claimPatience is how long a free key waits for a member that should take it. That member may be dead, or may not list
	// the key.
	claimPatience = 2 * time.Second
	// leaderlessAfter is how long a key is free before it is reported.
	leaderlessAfter = 5 * time.Second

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
		if r.hasPassed(since.Add(leaderlessAfter)) {
			r.plan.Leaderless = append(r.plan.Leaderless, key)
		}
	}
	slices.Sort(r.plan.Leaderless)
}

// placeFreeKeys claims this member's part of the keys without a holder. lastJoin is when a member last began to accept keys.
func (r *round) placeFreeKeys(lastJoin time.Time) {
	own, overdue := r.divideFreeKeys(lastJoin)
	r.claimWithinWindow(own, overdue)
}

// divideFreeKeys adds the free keys to the loads of their receivers. It returns the keys that this member should take by now:
// its own share, and the overdue keys of the other shares.
func (r *round) divideFreeKeys(lastJoin time.Time) (own, overdue []string) {
	free := slices.DeleteFunc(slices.Collect(maps.Keys(r.view.freeSince)), r.isClaimed)
	receivers := receiversOfFreeKeys(r.members)
	shares := fill(receivers, len(free))
	if len(free) == 0 || !r.accepts() {
		return nil, nil
	}
	start := r.local.AcceptingSince
	if isColdStart := len(inState(r.members, Established)) == 0; isColdStart {
		start = slices.MinFunc([]time.Time{lastJoin.Add(joinPatience), start.Add(maxJoinWait)}, time.Time.Compare)
	}
	if !r.hasPassed(start) {
		return nil, nil
	}
	sortByHash(free)
	for i, receiver := range receivers {
		share := free[:shares[i]]
		free = free[shares[i]:]
		if receiver.member == r.local.Session {
			own = share
		} else {
			overdue = append(overdue, r.overdue(share, start, newStepInOrder(r, receivers, receiver))...)
		}
	}
	return own, overdue
}

// claimWithinWindow claims as many of the free keys as the member's window has room for, beginning with its own.
func (r *round) claimWithinWindow(own, overdue []string) {
	window := max(minClaimWindow, r.local.List.Len()/keysPerClaimSlot)
	underWay := 0
	for _, from := range r.local.Claims {
		if isFree := from == (sessions.ID{}); isFree {
			underWay++
		}
	}
	underWay += r.takeFree(own, window-underWay)
	r.takeFree(overdue, window/stepInWindowDivisor-underWay)
}

// receiversOfFreeKeys prefers the members that are the least likely to crash. A member that has just died also stays New
// until its session expires.
func receiversOfFreeKeys(members []*load) []*load {
	if established := inState(members, Established); len(established) > 0 {
		return established
	}
	return willingReceivers(members)
}

// overdue returns the keys of another member's share that this member should take by now. One member steps in for each key
// after claimPatience. Their number then doubles with each claimPatience, so that all members do not claim all keys at once.
func (r *round) overdue(share []string, start time.Time, order stepInOrder) (keys []string) {
	for _, key := range share {
		since := r.view.freeSince[key]
		if since.Before(start) {
			since = start
		}
		turns := 1 + bits.Len(uint(order.membersAhead(key)))
		if r.hasPassed(since.Add(time.Duration(turns) * claimPatience)) {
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

func newStepInOrder(r *round, receivers []*load, late *load) stepInOrder {
	self := r.byID[r.local.Session]
	others := slices.DeleteFunc(slices.Clone(receivers), func(m *load) bool { return m == late })
	if index := slices.Index(others, self); index >= 0 {
		return stepInOrder{index: index, size: len(others)}
	}
	rest := slices.DeleteFunc(inState(r.members, Established, New, Restarted), func(m *load) bool { return slices.Contains(receivers, m) })
	return stepInOrder{ahead: len(others), index: slices.Index(rest, self), size: len(rest)}
}

// membersAhead returns how many members step in for a key before this member does.
func (o stepInOrder) membersAhead(key string) int {
	rotation := int(hashed(key).hash >> 16 & 0xffff) // the keys of a share have similar high bits
	return o.ahead + (o.index+rotation)%o.size
}
