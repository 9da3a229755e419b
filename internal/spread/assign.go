package spread

import (
	"cmp"
	"slices"
)

// An assignment has the keys that one member should take.
type assignment struct {
	to   *holding
	keys []string
}

// assign divides keys among the members, and adds them to their holdings. The keys must be in the order that all members
// use. The groups are those of divide. The result has each member that was considered once, even if it gets no key.
func (r *round) assign(keys []string, ceiling int, groups ...[]*holding) (all []assignment) {
	groups = slices.DeleteFunc(groups, func(group []*holding) bool { return len(group) == 0 })
	if r.hasLoads && len(groups) > 0 && len(keys) > 0 {
		r.addLoads()
		all, keys = r.assignByLoad(keys, ceiling, groups[0])
		groups = slices.Concat(busyLast(groups[0]), groups[1:])
	}
	for _, s := range divide(len(keys), ceiling, groups...) {
		index := slices.IndexFunc(all, func(a assignment) bool { return a.to == s.holding })
		if index < 0 {
			index, all = len(all), append(all, assignment{to: s.holding})
		}
		all[index].keys = append(all[index].keys, keys[:s.count]...)
		keys = keys[s.count:]
	}
	return all
}

// assignByLoad gives each key, from the heaviest on, to the first receiver that has room for it. It returns the keys that
// have no load, or that fit under no ceiling.
//
// Always choosing the receiver with the lowest load would give a closer balance. But that choice changes with each claim,
// so members that plan at different moments would disagree.
func (r *round) assignByLoad(keys []string, ceiling int, receivers []*holding) (all []assignment, rest []string) {
	var loaded []KeyLoad
	keyLoads := keyLoadsOf(receivers)
	for _, key := range keys {
		if load := r.view.loads[key]; load > 0 {
			loaded = append(loaded, KeyLoad{Key: key, Load: load})
			keyLoads = append(keyLoads, load)
		} else {
			rest = append(rest, key)
		}
	}
	slices.SortStableFunc(loaded, heaviestFirst)
	capacity := aimAbove * evenLoad(keyLoads, len(receivers))
	for _, m := range receivers {
		all = append(all, assignment{to: m})
	}
	for _, k := range loaded {
		if a := firstWithRoom(all, capacity-k.Load, ceiling); a != nil {
			a.keys = append(a.keys, k.Key)
			a.to.add(k.Load)
		} else {
			rest = append(rest, k.Key)
		}
	}
	return all, rest
}

// firstWithRoom returns the first receiver below the ceiling that has at most the given load, or else the one with the lowest
// load. It returns nil if all are at the ceiling.
func firstWithRoom(all []assignment, load float64, ceiling int) (found *assignment) {
	for i := range all {
		switch a := &all[i]; {
		case a.to.keys >= ceiling:
		case a.to.load <= load:
			return a
		case found == nil || a.to.load < found.to.load:
			found = a
		}
	}
	return found
}

// busyLast splits off the members with more than the average load. The member with the heaviest key often has the fewest
// keys, and should not get each new key for that.
func busyLast(members []*holding) [][]*holding {
	var total float64
	for _, m := range members {
		total += m.load
	}
	var calm, busy []*holding
	for _, m := range members {
		if m.load > overloadAbove*total/float64(len(members)) {
			busy = append(busy, m)
		} else {
			calm = append(calm, m)
		}
	}
	return [][]*holding{calm, busy}
}

// placeAbandonedKeys divides the keys of the members that leave. New members get their part, and win the ties. So in a
// rolling update the keys go straight to the pods that stay.
func (r *round) placeAbandonedKeys() {
	stopping := inState(r.members, Stopping)
	if !r.accepts() || len(stopping) == 0 {
		return
	}
	ceiling := twiceAShare(r.allKeys(), len(allReceivers(r.members))) // a running key does not wait for processes that are away
	var all []assignment
	var keys []string
	for _, m := range stopping {
		inherited, rest := r.bequeath(m, ceiling)
		all = append(all, inherited...)
		keys = append(keys, rest...)
	}
	sortByHash(keys, 0 /* seed */)
	for _, a := range append(all, r.assign(keys, ceiling, inState(r.newestFirst, Established, New), lastResort(r.newestFirst))...) {
		if a.to.member == r.local.Session {
			for _, key := range a.keys {
				r.claim(key, r.view.locks[key].holder())
			}
		}
	}
}

// bequeath gives the keys of a stopping member to its replacement, and returns those that are left. A share that stays whole
// keeps the balance of the loads through a rolling update.
func (r *round) bequeath(m *holding, ceiling int) (inherited []assignment, rest []string) {
	keys := r.movableKeys(m.member)
	replacement := r.byID[m.replacement]
	if !r.hasLoads || len(keys) == 0 || replacement == nil || !replacement.report.State.Accepts() {
		return nil, keys
	}
	r.addLoads()
	slices.SortFunc(keys, func(a, b string) int { return cmp.Or(cmp.Compare(r.view.loads[b], r.view.loads[a]), cmp.Compare(a, b)) })
	count := min(len(keys), max(ceiling-replacement.keys, 0))
	for _, key := range keys[:count] {
		replacement.add(r.view.loads[key])
	}
	return []assignment{{to: replacement, keys: keys[:count]}}, keys[count:]
}
