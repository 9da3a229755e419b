package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const (
	// balanceTime is for how long the members must stay the same, and locks must work, before the balance is due.
	balanceTime = time.Minute
	// moveTime is how long members may take to move keys: they first watch an imbalance for 20 s.
	moveTime = 25 * time.Second
	// newListTime is how long members may take to read a changed list, and to restore the balance.
	newListTime = listInterval + moveTime
)

// A verdict is what the checker makes of a tally.
type verdict struct {
	Tally
	calmSince moment // the members have been the same since then, and locks have worked
	isCalm    bool   // nothing has happened since the previous tally
	isDue     bool
	problem   string // "" if exactly the listed keys run, evenly
}

// keysAreBalanced: once the members have stayed the same and locks have worked for a minute, exactly the listed keys
// run, and the members' numbers of keys differ by at most one.
func (k *checker) keysAreBalanced() {
	for _, v := range k.judgeTallies() {
		if v.isDue && v.problem != "" {
			k.report("at %v, after a calm since %v and with the list of %v: %s", v.At, v.calmSince, v.ListedAt, v.problem)
		}
	}
}

func (k *checker) judgeTallies() (verdicts []verdict) {
	var previous Tally
	var calmSince moment
	for _, t := range k.Tallies {
		isCalm := k.isCalmBetween(previous, t)
		if !isCalm {
			calmSince = t.At
		}
		isDue := t.At >= calmSince+k.Plan.atMost(balanceTime) && t.At >= t.ListedAt+k.Plan.atMost(newListTime)
		verdicts = append(verdicts, verdict{t, calmSince, isCalm, isDue, k.imbalance(t)})
		previous = t
	}
	return verdicts
}

// isCalmBetween reports whether the members stayed the same from one tally to the next, and locks worked for them.
func (k *checker) isCalmBetween(from, to Tally) bool {
	areSame := slices.EqualFunc(from.Shares, to.Shares, func(a, b Share) bool { return a.Life == b.Life })
	healthy := k.healthyShares(to)
	areReady := len(healthy) > 0 && !slices.ContainsFunc(healthy, func(s Share) bool { return !s.IsReady })
	hasRefusal := slices.ContainsFunc(k.Trials, func(t Trial) bool { return t.Err != "" && t.From <= to.At && t.To >= from.At })
	return areSame && areReady && !hasRefusal && k.lastUpset(to.At) <= from.At
}

// healthyShares leaves out a pod that stays ill. That pod may have any number of keys, but it excuses no other.
func (k *checker) healthyShares(t Tally) []Share {
	_, healthy := split(t.Shares, func(s Share) bool {
		return slices.ContainsFunc(k.Faults, func(f *Fault) bool {
			return f.Note == k.lives[s.Life].Process && slices.Contains(illnesses, f.Kind) && f.From <= t.At && t.At < f.To
		})
	})
	return healthy
}

func (k *checker) imbalance(t Tally) string {
	shares := k.healthyShares(t)
	slices.SortFunc(shares, func(a, b Share) int { return cmp.Compare(a.Keys, b.Keys) })
	switch {
	case len(t.Missing) > 0:
		return fmt.Sprintf("the keys %v do not run", t.Missing)
	case len(t.Unlisted) > 0:
		return fmt.Sprintf("the keys %v run, but are not listed", t.Unlisted)
	case len(shares) > 0 && shares[len(shares)-1].Keys > shares[0].Keys+1:
		return fmt.Sprintf("the keys are uneven: %+v", shares)
	}
	return ""
}
