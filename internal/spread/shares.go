package spread

import (
	"cmp"
	"math"
	"slices"

	"github.com/quorumlock/quorumlock/sessions"
)

// The functions of this file divide keys among members. The members plan at different moments, and must still agree. So
// if any member has carried out a part of a result, the functions return the rest of that same result.

// A holding is what a member holds or is about to get.
type holding struct {
	member sessions.ID
	report *Report
	// replacement is as in member.
	replacement sessions.ID

	keys int
	// load is the sum of keyLoads, which has the loads of the keys that have any. round.addLoads sets both.
	load     float64
	keyLoads []float64
}

// add adds a key.
func (m *holding) add(load float64) {
	m.keys++
	m.addLoad(load)
}

func (m *holding) addLoad(load float64) {
	m.load += load
	m.keyLoads = append(m.keyLoads, load)
}

func keyLoadsOf(members []*holding) (all []float64) {
	for _, m := range members {
		all = append(all, m.keyLoads...)
	}
	return all
}

// inState returns the members that have one of the states, in the same order.
func inState(members []*holding, states ...State) []*holding {
	return slices.DeleteFunc(slices.Clone(members), func(m *holding) bool { return !slices.Contains(states, m.report.State) })
}

// accepting returns the members that accept keys.
func accepting(members []*holding) []*holding { return inState(members, Established, New, Restarted) }

// lastResort returns the Restarted members that get what the others have no room for. Members in a crash loop would only
// lose those keys again, so they count only if no other member accepts keys.
func lastResort(members []*holding) []*holding {
	if len(inCrashLoop(members)) == len(accepting(members)) {
		return inState(members, Restarted)
	}
	return slices.DeleteFunc(inState(members, Restarted), func(m *holding) bool { return m.report.IsInCrashLoop })
}

func inCrashLoop(members []*holding) []*holding {
	return slices.DeleteFunc(inState(members, Restarted), func(m *holding) bool { return !m.report.IsInCrashLoop })
}

// allReceivers returns the members that keys go to.
func allReceivers(members []*holding) []*holding {
	return append(inState(members, Established, New), lastResort(members)...)
}

// withRoomForAShare leaves out the members whose list is shorter than an even share. The keys that were meant for them would
// never move, and the other members would stay uneven.
func withRoomForAShare(members []*holding) []*holding {
	even := evenShare(members)
	return slices.DeleteFunc(members, func(m *holding) bool { return m.report.Keys < even })
}

// evenShare returns the average number of keys, rounded down.
func evenShare(members []*holding) int { return totalKeys(members) / max(len(members), 1) }

func totalKeys(members []*holding) (total int) {
	for _, m := range members {
		total += m.keys
	}
	return total
}

// A share is the number of keys that a member gets.
type share struct {
	*holding
	count int
}

// divide adds count keys to the holdings of the first group of members. It goes on to the next group with the keys that do
// not fit under the ceiling. The keys that fit nowhere go to the first group after all.
func divide(count, ceiling int, groups ...[]*holding) (shares []share) {
	first := 0
	for _, group := range groups {
		if len(shares) > 0 && count == 0 {
			break
		}
		for _, m := range group {
			shares = append(shares, share{holding: m})
		}
		first = cmp.Or(first, len(group))
		count = fill(shares[len(shares)-len(group):], count, ceiling)
	}
	fill(shares[:first], count, math.MaxInt)
	return shares
}

// fill adds up to count keys to the members with the fewest keys, and returns how many are left. Of members with equally
// many keys, the first is preferred.
func fill(shares []share, count, ceiling int) (left int) {
	for count > 0 && len(shares) > 0 {
		fewest := slices.MinFunc(shares, func(a, b share) int { return a.keys - b.keys }).keys
		if fewest >= ceiling {
			break
		}
		for i := range shares {
			if s := &shares[i]; s.keys == fewest && count > 0 {
				s.keys++
				s.count++
				count--
			}
		}
	}
	return count
}

// A transfer moves a number of running keys from one member to another.
type transfer struct {
	from, to sessions.ID
	// skip is the number of the donor's keys that go to earlier receivers.
	skip, count int
}

// transfers returns the fewest moves after which the members' numbers of keys differ by at most one.
func transfers(members []*holding) (all []transfer) {
	surplus := surpluses(members)
	to := 0
	for from, donor := range members {
		for given := 0; given < surplus[from]; {
			for surplus[to] >= 0 {
				to++
			}
			count := min(surplus[from]-given, -surplus[to])
			all = append(all, transfer{from: donor.member, to: members[to].member, skip: given, count: count})
			given += count
			surplus[to] += count
		}
	}
	return all
}

// surpluses returns by how many keys each member exceeds its even share. A member that lacks keys has a negative surplus.
func surpluses(members []*holding) []int {
	even := evenShare(members)
	remainder := totalKeys(members) - even*len(members)
	surplus := make([]int, len(members))
	// Some members have one key more than the others. It saves a move to choose those that have that key already. But a
	// crowded process may have the extra key of many small spreads.
	keepsExtraKey := func(m *holding) bool { return m.keys > even && !m.report.IsCrowded }
	for i, m := range members {
		surplus[i] = m.keys - even
		if keepsExtraKey(m) && remainder > 0 {
			surplus[i]--
			remainder--
		}
	}
	for i, m := range members {
		if !keepsExtraKey(m) && remainder > 0 {
			surplus[i]--
			remainder--
		}
	}
	return surplus
}
