package spread

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// A load is the number of units that a key's function reports with Term.Progress in an hour. It is a whole number, so that
// all members get the same sums in any order.

const (
	// maxLoad keeps sums finite, and a Load short.
	maxLoad = 1e15
	// maxHeaviest is the number of keys whose load a member publishes one by one. They leave room for the rest of a Report.
	maxHeaviest = 24
	// A member publishes a new Load once the last one is off by more than this part of its total.
	loadPrecision = 0.02
)

// A Load is the part of a Report that gives the loads of the member's keys.
type Load struct {
	// Heaviest has the loads of the heaviest keys, by a hash of the key.
	Heaviest map[uint32]float64 `json:"heaviest,omitempty"`
	// Other is the average load of the remaining keys.
	Other float64 `json:"other,omitempty"`
	// Noise is the standard error of the sum of all loads.
	Noise float64 `json:"noise,omitempty"`
	// IsUsed says that a key of this member has had a load at some time. So a pause in the work does not make the members even
	// out their numbers of keys.
	IsUsed bool `json:"used,omitempty"`
}

// A KeyLoad is the load of one key. Only the key's holder knows its Noise.
type KeyLoad struct {
	Key         string
	Load, Noise float64
}

func heaviestFirst(a, b KeyLoad) int { return cmp.Compare(b.Load, a.Load) }

func shortHash(key string) uint32 { return uint32(hashed(key).hash >> 32) }

// Next returns the Load that follows l, given the loads of all keys of the member. It reorders them.
func (l *Load) Next(keys []KeyLoad) *Load {
	slices.SortFunc(keys, heaviestFirst)
	next := &Load{Heaviest: make(map[uint32]float64), Noise: totalNoise(keys), IsUsed: l.IsUsed || totalLoad(keys) > 0}
	for len(keys) > 0 && keys[0].Load > 0 && len(next.Heaviest) < maxHeaviest {
		next.Heaviest[shortHash(keys[0].Key)] = keys[0].Load
		keys = keys[1:]
	}
	next.Other = math.Round(totalLoad(keys) / float64(max(len(keys), 1)))
	return next
}

func totalLoad(keys []KeyLoad) (total float64) {
	for _, k := range keys {
		total += k.Load
	}
	return total
}

func totalNoise(keys []KeyLoad) float64 {
	var squares float64
	for _, k := range keys {
		squares += k.Noise * k.Noise
	}
	return min(math.Round(math.Sqrt(squares)), maxLoad)
}

// of returns the load of one of the member's keys. Any program can publish a report, so the number may be nonsense.
func (l *Load) of(key string) float64 {
	load, isNamed := l.Heaviest[shortHash(key)]
	if !isNamed {
		load = l.Other
	}
	return min(max(load, 0), maxLoad)
}

// Describes reports whether l is still precise enough for the loads of the member's keys. No loads stand for a member
// whose keys are all idle.
func (l *Load) Describes(keys []KeyLoad) bool {
	if len(keys) == 0 {
		return l.equal(new(Load))
	}
	tolerance := loadPrecision * totalLoad(keys)
	var totalError float64
	for _, k := range keys {
		err := k.Load - l.of(k.Key)
		if math.Abs(err) > tolerance {
			return false
		}
		totalError += err
	}
	return math.Abs(totalError) <= tolerance && math.Abs(totalNoise(keys)-l.Noise) <= tolerance
}

func (l *Load) equal(other *Load) bool {
	if l == nil || other == nil {
		return l == other
	}
	return l.Other == other.Other && l.Noise == other.Noise && maps.Equal(l.Heaviest, other.Heaviest)
}

// evenLoad returns the load that each of some members would have in a perfect balance. A key that is heavier than that
// cannot be split, so it counts as taking one member for itself.
func evenLoad(keyLoads []float64, members int) float64 {
	even := math.Inf(1)
	for range members { // each pass but the last finds another such key
		var rest float64
		sharers := members
		for _, load := range keyLoads {
			if load > even {
				sharers--
			} else {
				rest += load
			}
		}
		next := rest / float64(max(sharers, 1))
		if next >= even {
			break
		}
		even = next
	}
	return even
}
