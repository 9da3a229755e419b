package spread

import (
	"slices"

	"github.com/quorumlock/quorumlock/sessions"
)

// The functions of this file divide keys among members. The members plan at different moments, and must still agree. So
// if any member has carried out a part of a result, the functions return the rest of that same result.

// A load is the number of keys that a member holds or is about to get.
type load struct {
	member sessions.ID
	state  State
	keys   int
	listed int // the length of the member's list
}

// inState returns the members that have one of the states, in the same order.
func inState(members []*load, states ...State) []*load {
	return slices.DeleteFunc(slices.Clone(members), func(m *load) bool { return !slices.Contains(states, m.state) })
}

// willingReceivers returns the members that accept keys. Those that follow a crash count only if there are no others.
func willingReceivers(members []*load) []*load {
	if receivers := inState(members, Established, New); len(receivers) > 0 {
		return receivers
	}
	return inState(members, Restarted)
}

// withRoomForAShare leaves out the members whose list is shorter than an even share. The keys that were meant for them would
// never move, and the other members would stay uneven.
func withRoomForAShare(members []*load) []*load {
	even := evenShare(members)
	return slices.DeleteFunc(members, func(m *load) bool { return m.listed < even })
}

// evenShare returns the average number of keys, rounded down.
func evenShare(members []*load) int { return totalKeys(members) / max(len(members), 1) }

func totalKeys(members []*load) (total int) {
	for _, m := range members {
		total += m.keys
	}
	return total
}

// fill adds count keys to the members with the fewest keys, and returns how many each member gets. Of members with
// equally many keys, the first is preferred.
func fill(members []*load, count int) (shares []int) {
	shares = make([]int, len(members))
	for count > 0 && len(members) > 0 {
		fewest := slices.MinFunc(members, func(a, b *load) int { return a.keys - b.keys }).keys
		for i, m := range members {
			if m.keys == fewest && count > 0 {
				m.keys++
				shares[i]++
				count--
			}
		}
	}
	return shares
}

// A transfer moves a number of running keys from one member to another.
type transfer struct {
	from, to sessions.ID
	// skip is the number of the donor's keys that go to earlier receivers.
	skip, count int
}

// transfers returns the fewest moves after which the members' numbers of keys differ by at most one.
func transfers(members []*load) (all []transfer) {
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
func surpluses(members []*load) []int {
	even := evenShare(members)
	remainder := totalKeys(members) - even*len(members)
	surplus := make([]int, len(members))
	// Some members have one key more than the others. It saves a move to choose those that have that key already.
	for i, m := range members {
		surplus[i] = m.keys - even
		if m.keys > even && remainder > 0 {
			surplus[i]--
			remainder--
		}
	}
	for i, m := range members {
		if m.keys <= even && remainder > 0 {
			surplus[i]--
			remainder--
		}
	}
	return surplus
}
