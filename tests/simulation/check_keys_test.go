package simulation

import (
	"cmp"
	"slices"
	"time"
)

// These checks judge the goals that the events of instances_keys_events_test.go set.

const (
	// minHarmlessShare is the part of the harmless keys that runs, on average, beside a deadly key.
	minHarmlessShare = .9
	// maxDeadlyStarts is how often a deadly key starts in deadlyKeyTime if each wait is as short as it can be: twice at
	// once, and then after 15 s, one minute and four minutes.
	maxDeadlyStarts = 5
)

// harmlessKeys returns the terms of each key but the deadly one, in the order of their grants.
func (k *checker) harmlessKeys() (keys [][]*Claim) {
	for _, name := range k.names {
		if terms := k.termsOf(name); len(terms) > 0 && terms[0].isOfSpread() && name != spreadPrefix+deadlyTenant {
			keys = append(keys, terms)
		}
	}
	return keys
}

func (k *checker) termsOf(name string) []*Claim {
	terms, _ := split(k.byName[name], func(c *Claim) bool { return c.Granted != 0 })
	slices.SortStableFunc(terms, func(a, b *Claim) int { return cmp.Compare(a.Granted, b.Granted) })
	return terms
}

// pausesOf returns the longest time during a goal in which a key did not work, and the sum of all such times.
func pausesOf(terms []*Claim, g *Goal) (longest, total time.Duration) {
	idleSince := g.From
	resume := func(at moment) {
		span := max(min(at, g.To)-idleSince, 0)
		longest = max(longest, span)
		total += span
	}
	for _, c := range terms {
		if !c.Failed {
			resume(c.Granted)
			idleSince = max(idleSince, c.Until)
		}
	}
	resume(g.To)
	return longest, total
}

// keysPauseBriefly: no key is without a working term for longer than its goal allows.
func (k *checker) keysPauseBriefly() {
	for _, g := range k.goals(keysWork) {
		for _, terms := range k.harmlessKeys() {
			if longest, _ := pausesOf(terms, g); longest > g.Limit {
				k.report("%s: %s pauses for %v, not %v", k.describe(g), terms[0].Name, longest, g.Limit)
			}
		}
	}
}

// podsHaveFewKeys: the pods that a goal names start no key beyond the goal's number.
func (k *checker) podsHaveFewKeys() {
	byLife := make(map[string][]*Claim)
	for _, c := range slices.Concat(k.harmlessKeys()...) {
		byLife[c.Life] = append(byLife[c.Life], c)
	}
	for _, g := range k.goals(keysAreFew) {
		for _, l := range k.Lives {
			if len(g.Processes) > 0 && !slices.Contains(g.Processes, l.Process) {
				continue
			}
			if most, at := mostAtOnce(byLife[l.Name], g); most > g.Keys {
				k.report("%s: %s runs %d keys at %v, not %d", k.describe(g), l.Name, most, at, g.Keys)
			}
		}
	}
}

// mostAtOnce returns the largest number of terms that ran when one of them began during a goal, and that moment.
func mostAtOnce(terms []*Claim, g *Goal) (most int, at moment) {
	for _, c := range terms {
		if c.Granted < g.From || c.Granted > g.To {
			continue
		}
		running, _ := split(terms, func(other *Claim) bool { return other.Granted <= c.Granted && c.Granted <= other.Until })
		if len(running) > most {
			most, at = len(running), c.Granted
		}
	}
	return most, at
}

// keysDoNotMove: during such a goal, each term of a key begins where the previous one ran.
func (k *checker) keysDoNotMove() {
	for _, g := range k.goals(keysStay) {
		for _, terms := range k.harmlessKeys() {
			for i, next := range terms[1:] {
				if g.From <= next.Granted && next.Granted <= g.To && next.Life != terms[i].Life {
					k.report("%s: %v follows %v", k.describe(g), next, terms[i])
				}
			}
		}
	}
}

// harmlessKeysKeepRunning: beside a deadly key, nine tenths of the other keys run on average.
func (k *checker) harmlessKeysKeepRunning() {
	for _, g := range k.goals(deadlyKeyIsContained) {
		keys := k.harmlessKeys()
		running := float64(len(keys))
		for _, terms := range keys {
			_, total := pausesOf(terms, g)
			running -= float64(total) / float64(g.To-g.From)
		}
		if running < minHarmlessShare*float64(len(keys)) {
			k.report("%s: on average, %.1f of %d harmless keys run", k.describe(g), running, len(keys))
		}
	}
}

// deadlyKeyBacksOff: a deadly key starts only a few times.
func (k *checker) deadlyKeyBacksOff() {
	for _, g := range k.goals(deadlyKeyIsContained) {
		starts, _ := split(k.termsOf(spreadPrefix+deadlyTenant), func(c *Claim) bool { return g.From <= c.Granted && c.Granted <= g.To })
		if len(starts) > maxDeadlyStarts {
			k.report("%s: it starts %d times in %v", k.describe(g), len(starts), g.To-g.From)
		}
	}
}

// deadlyKeyIsNamed: for most of the second half of such a goal, the statistics of some member name the deadly key.
func (k *checker) deadlyKeyIsNamed() {
	for _, g := range k.goals(deadlyKeyIsContained) {
		late, _ := split(k.Tallies, func(t Tally) bool { return (g.From+g.To)/2 <= t.At && t.At <= g.To })
		naming, silent := split(late, func(t Tally) bool { return slices.Contains(t.Deadly, deadlyTenant) })
		if len(naming) <= len(silent) {
			k.report("%s: only %d of the last %d tallies name it", k.describe(g), len(naming), len(late))
		}
	}
}
