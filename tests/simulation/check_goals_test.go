package simulation

import (
	"cmp"
	"fmt"
	"slices"
)

func (k *checker) goals(what goalKind) []*Goal {
	goals, _ := split(k.Goals, func(g *Goal) bool { return g.What == what })
	return goals
}

// describe names the event that a goal belongs to.
func (k *checker) describe(g *Goal) string {
	for _, f := range k.Faults {
		if f.From <= g.From && g.From < f.To {
			return fmt.Sprintf("%q at %v", f.Kind, g.From)
		}
	}
	return g.From.String()
}

// pausesAreShort: no time between two terms of the singleton is longer than its goal allows.
func (k *checker) pausesAreShort() {
	terms := slices.SortedFunc(slices.Values(k.byName[singletonName]), func(a, b *Claim) int { return cmp.Compare(a.Granted, b.Granted) })
	for _, g := range k.goals(singletonRuns) {
		for i, term := range terms {
			next := never
			if i+1 < len(terms) {
				next = terms[i+1].Granted
			}
			began := term.Until
			if ended := k.lives[term.Life].Ended; ended > began && ended-began <= k.Plan.Election/singletonPolls {
				began = ended // the last poll before a crash may fall into the previous goal
			}
			if began < g.To && next > g.From && next-term.Until > g.Limit {
				k.report("%s: a pause of %v, not %v, after %v", k.describe(g), next-term.Until, g.Limit, term)
			}
		}
	}
}

// runsAreNotSkipped: each run is claimed within the goal's limit. A process that ends during its call may take a run with it.
func (k *checker) runsAreNotSkipped() {
	won, abandoned := make(map[moment]moment), make(map[moment]bool)
	for _, c := range k.RunCalls {
		if ended := k.lives[c.Life].Ended; c.Err == "" {
			won[c.Planned] = c.To
		} else if ended != 0 && ended <= c.To {
			abandoned[c.Planned] = true
		}
	}
	for _, g := range k.goals(runsAreClaimed) {
		for planned := g.From.Truncate(runPeriod) + runPeriod; planned+g.Limit <= g.To; planned += runPeriod {
			if at, ok := won[planned]; !ok && !abandoned[planned] {
				k.report("%s: the run of %v is skipped", k.describe(g), planned)
			} else if at > planned+g.Limit {
				k.report("%s: the run of %v is %v late, not %v", k.describe(g), planned, at-planned, g.Limit)
			}
		}
	}
}

// goodPodsKeepTheirLocks: the pods that a goal names lose no lock of its tier.
func (k *checker) goodPodsKeepTheirLocks() {
	for _, g := range slices.Concat(k.goals(strictLocksAreKept), k.goals(fastLocksAreKept)) {
		for _, c := range k.Claims {
			if c.Outcome == lost && c.fast() == (g.What == fastLocksAreKept) && g.From <= c.Until && c.Until <= g.To &&
				slices.Contains(g.Processes, k.lives[c.Life].Process) {
				k.report("%s: %v", k.describe(g), c)
			}
		}
	}
}
