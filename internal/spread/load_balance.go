package spread

import (
	"cmp"
	"slices"
)

// The bounds of a member's load. The gaps between them keep the keys at rest while their loads vary.
const (
	// A member is overloaded above this multiple of the lowest possible maximum, and underloaded below this part of an even load.
	overloadAbove  = 1.12
	underloadBelow = 0.5
	// Moves aim for loads between these multiples.
	aimBelow = 0.9
	aimAbove = 1.05
	// A key that fits nowhere must lower the maximum by this factor, or the balance would chase each fluctuation.
	minGain = 1.05
	// A load must also be off by so many standard errors. Keys with rare events would otherwise move by chance.
	minErrors = 2.5
)

// A loadBalance finds the moves that even out the loads of some members. Its result depends only on the view, so all members
// find the same moves.
type loadBalance struct {
	members []*draft
	// even is the result of evenLoad. lowestMax is the larger of the average load and the heaviest key.
	even, lowestMax   float64
	usualNoise        float64 // the median of the members
	evenKeys, ceiling int

	moves []move
}

// A draft is a holding after the moves that were found so far.
type draft struct {
	holding
	// movable has the keys that the member may give away, the heaviest first.
	movable []*candidate
	// faded counts the keys that have lost most of their load since they moved to this member.
	faded int
}

type candidate struct {
	KeyLoad
	hash       uint64
	isHeaviest bool // of its member; the other keys make room for it
	hasMoved   bool // for balance, and not long ago
	isGone     bool // in this draft
}

type move struct {
	key      string
	from, to *draft
}

func newLoadBalance(members []*holding) *loadBalance {
	b := &loadBalance{evenKeys: evenShare(members), ceiling: twiceAShare(totalKeys(members), len(members))}
	var total float64
	var noises []float64
	for _, m := range members {
		b.members = append(b.members, &draft{holding: *m})
		total += m.load
		noises = append(noises, m.report.Load.Noise)
	}
	if slices.Sort(noises); len(noises) > 0 {
		b.usualNoise = noises[len(noises)/2]
	}
	keyLoads := keyLoadsOf(members)
	b.even = evenLoad(keyLoads, len(members))
	b.lowestMax = slices.Max(append(keyLoads, total/float64(max(len(members), 1))))
	return b
}

func (b *loadBalance) isOverloaded(m *draft) bool {
	return m.load > overloadAbove*b.lowestMax && b.isClearlyAbove(m)
}

// isClearlyAbove reports whether a member's load exceeds the lowest possible maximum by more than chance.
func (b *loadBalance) isClearlyAbove(m *draft) bool {
	return m.load-b.lowestMax > minErrors*m.report.Load.Noise
}

// isUnderloaded does not use the member's own noise, which is 0 as long as its keys have had no event.
func (b *loadBalance) isUnderloaded(m *draft) bool {
	return m.load < underloadBelow*b.even && b.even-m.load > minErrors*b.usualNoise
}

func (b *loadBalance) hasTooManyKeys(m *draft) bool { return m.keys > b.ceiling }

// hasTooFewKeys is for a member that could relieve the others of keys with little load. While all work pauses, a
// member's few keys may be the heavy ones.
func (b *loadBalance) hasTooFewKeys(m *draft) bool {
	mayBePausing := b.even == 0 && m.keys > 0 && m.report.Load.IsUsed
	return 2*m.keys < b.evenKeys && m.load <= aimBelow*b.even && !mayBePausing
}

// outliers returns the members for which keys should move.
func (b *loadBalance) outliers() []*draft {
	return slices.DeleteFunc(slices.Clone(b.members), func(m *draft) bool {
		return !b.isOverloaded(m) && !b.isUnderloaded(m) && !b.hasTooManyKeys(m) && !b.hasTooFewKeys(m)
	})
}

// findMoves returns the moves that bring some of the outliers back within the bounds, as far as that is possible.
func (b *loadBalance) findMoves(r *round, outliers []*draft) []move {
	for _, m := range b.members {
		m.listCandidates(r)
	}
	// A member may no longer be an outlier when its turn comes. The moves still go on until it has a margin.
	selected := func(is func(*draft) bool) []*draft {
		return slices.DeleteFunc(slices.Clone(outliers), func(m *draft) bool { return !is(m) })
	}
	overloaded, underloaded, short := selected(b.isOverloaded), selected(b.isUnderloaded), selected(b.hasTooFewKeys)
	for _, m := range overloaded {
		b.separateHeavyKeys(m)
	}
	if len(overloaded) > 0 {
		// The others are relieved too. One that is just within the bounds would soon cause moves of its own.
		for _, m := range slices.SortedStableFunc(slices.Values(b.members), func(a, b *draft) int { return byLoad(b, a) }) {
			if b.isClearlyAbove(m) {
				b.relieve(m)
			}
		}
	}
	for _, m := range underloaded {
		b.fill(m)
	}
	for _, m := range selected(b.hasTooManyKeys) {
		b.trimToCeiling(m)
	}
	for _, m := range short {
		b.fillWithLightKeys(m)
	}
	return b.moves
}

// listCandidates ignores the list of this member, which another member may not have.
func (m *draft) listCandidates(r *round) {
	for key, l := range r.view.heldBy[m.member] {
		if r.view.loads[key] < l.requestedLoad/2 {
			m.faded++
		}
		if len(l.waiters) == 0 && r.historyOf(key).Deaths < suspectDeaths {
			m.movable = append(m.movable, &candidate{
				KeyLoad:  KeyLoad{Key: key, Load: r.view.loads[key]},
				hash:     hashed(key).hash,
				hasMoved: r.now.Sub(l.requestedAt) < restAfterMove,
			})
		}
	}
	slices.SortFunc(m.movable, func(a, b *candidate) int {
		return cmp.Or(heaviestFirst(a.KeyLoad, b.KeyLoad), cmp.Compare(a.hash, b.hash), cmp.Compare(a.Key, b.Key))
	})
	if len(m.movable) > 0 {
		m.movable[0].isHeaviest = m.movable[0].Load > 0
	}
}

// heavyFirst returns the keys with a load that the member may give away. Heavy keys come first, since few of them close a
// gap. Keys that have just moved come last.
func (m *draft) heavyFirst() []*candidate {
	var rested, moved []*candidate
	for _, c := range m.movable {
		switch {
		case c.isGone, c.isHeaviest, c.Load == 0:
		case c.hasMoved:
			moved = append(moved, c)
		default:
			rested = append(rested, c)
		}
	}
	return append(rested, moved...)
}

// lightest returns the lightest key that the member may give away, or nil.
func (m *draft) lightest() *candidate {
	for len(m.movable) > 0 && m.movable[len(m.movable)-1].isGone {
		m.movable = m.movable[:len(m.movable)-1]
	}
	if len(m.movable) == 0 || m.movable[len(m.movable)-1].isHeaviest {
		return nil
	}
	return m.movable[len(m.movable)-1]
}

// loadAbove returns the part of the member's load that it has left after giving away all keys up to a given load.
func (m *draft) loadAbove(load float64) float64 {
	rest := m.load
	for _, c := range m.movable {
		if !c.isGone && c.Load <= load {
			rest -= c.Load
		}
	}
	return rest
}

func byLoad(a, b *draft) int { return cmp.Compare(a.load, b.load) }
func byKeys(a, b *draft) int { return a.keys - b.keys }

// lowest returns the first of the members that the comparison puts lowest, among those that qualify. It may return nil.
func (b *loadBalance) lowest(compare func(a, b *draft) int, qualifies func(*draft) bool) (found *draft) {
	for _, m := range b.members {
		if qualifies(m) && (found == nil || compare(m, found) < 0) {
			found = m
		}
	}
	return found
}

func (b *loadBalance) isBelowCeiling(m *draft) bool { return m.keys < b.ceiling }

func (b *loadBalance) move(c *candidate, from, to *draft) {
	c.isGone = true
	from.keys--
	from.load -= c.Load
	to.keys++
	to.load += c.Load
	b.moves = append(b.moves, move{key: c.Key, from: from, to: to})
}

// separateHeavyKeys is for a member that a few heavy keys overload, none of which fits anywhere. It moves such a key to a
// member that can make room for it.
func (b *loadBalance) separateHeavyKeys(m *draft) {
	var kept float64
	for _, c := range m.movable {
		if kept += c.Load; kept <= overloadAbove*b.lowestMax {
			continue
		}
		if slices.MinFunc(b.members, byLoad).load+c.Load <= aimAbove*b.lowestMax {
			break // this key fits, and so do all lighter ones
		}
		// A receiver that gave away keys of nearly the same load would gain nothing.
		rest := make(map[*draft]float64, len(b.members))
		for _, other := range b.members {
			rest[other] = other.loadAbove(c.Load / 2)
		}
		to := b.lowest(func(a, b *draft) int { return cmp.Or(cmp.Compare(rest[a], rest[b]), byLoad(a, b)) },
			func(other *draft) bool { return other != m })
		if to != nil && rest[to]+c.Load <= kept/minGain && b.makeRoom(to, c, m) {
			b.move(c, m, to)
			kept -= c.Load
		}
	}
}

// makeRoom reports whether a member can take a key without exceeding the ceiling. If need be, it first gives away a key that
// is much lighter.
func (b *loadBalance) makeRoom(m *draft, c *candidate, donor *draft) bool {
	if b.isBelowCeiling(m) {
		return true
	}
	lightest := m.lightest()
	if lightest == nil || lightest.Load > c.Load/2 {
		return false
	}
	if 4*m.faded >= m.keys { // the member is slow, or reports no progress, so the exchanges would never end
		return false
	}
	if !b.isBelowCeiling(donor) {
		donor = slices.MinFunc(b.members, byKeys)
	}
	b.move(lightest, m, donor)
	return true
}

// relieve moves keys from a member that is above the aim to those with the lowest load.
func (b *loadBalance) relieve(m *draft) {
	aim := aimAbove * b.lowestMax
	for _, c := range m.heavyFirst() {
		if m.load <= aim {
			return
		}
		fits := func(other *draft) bool { return other.load+c.Load <= aim }
		to := cmp.Or(b.lowest(byLoad, func(other *draft) bool { return fits(other) && b.isBelowCeiling(other) }), b.lowest(byLoad, fits))
		if to != nil && b.makeRoom(to, c, m) {
			b.move(c, m, to)
		}
	}
}

// fill moves keys to an underloaded member from those with the highest load.
func (b *loadBalance) fill(m *draft) {
	offers := make(map[*draft][]*candidate, len(b.members))
	for _, other := range b.members {
		if other != m {
			offers[other] = other.heavyFirst()
		}
	}
	for m.load < b.even && b.isBelowCeiling(m) {
		from := b.lowest(func(a, b *draft) int { return byLoad(b, a) }, func(other *draft) bool { return len(offers[other]) > 0 })
		if from == nil {
			return
		}
		c := offers[from][0]
		offers[from] = offers[from][1:]
		if from.load-c.Load >= aimBelow*b.even && m.load+c.Load <= aimAbove*b.even {
			b.move(c, from, m)
		}
	}
}

// trimToCeiling moves the lightest keys of a member that has too many, whatever that does to the loads.
func (b *loadBalance) trimToCeiling(m *draft) {
	for c := m.lightest(); c != nil && b.hasTooManyKeys(m); c = m.lightest() {
		compare := byLoad
		if c.Load == 0 {
			compare = byKeys
		}
		b.move(c, m, b.lowest(compare, b.isBelowCeiling))
	}
}

// fillWithLightKeys moves keys to a member that has too few, from those that have the most.
func (b *loadBalance) fillWithLightKeys(m *draft) {
	for m.keys < b.evenKeys {
		from := b.lowest(func(a, b *draft) int { return byKeys(b, a) }, func(other *draft) bool {
			c := other.lightest()
			return other.keys > b.evenKeys && c != nil && (c.Load == 0 || m.load+c.Load <= aimAbove*b.even)
		})
		if from == nil {
			return
		}
		b.move(from.lightest(), from, m)
	}
}
