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
	// trialTime is for how long after its start, beside the TTL, the death of its process counts against a key.
	trialTime = time.Minute
)

// A verdict is what the checker makes of a tally.
type verdict struct {
	Tally
	calmSince moment // the members have been the same since then, and locks have worked
	isCalm    bool   // nothing has happened since the previous tally
	isDue     bool
	problem   string // "" if exactly the listed keys run, evenly
	isExcused bool   // the problem is due only to keys that are suspected of killing their process
}

// keysAreBalanced: once the members have stayed the same and locks have worked for a minute, exactly the listed keys
// run, and the members' numbers of keys differ by at most one. A key with two deaths may wait, and may delay the balance.
// A move on request delays the balance too.
// If the keys have loads, their numbers need only stay within the ceiling.
func (k *checker) keysAreBalanced() {
	for _, v := range k.judgeTallies() {
		if v.isDue && v.problem != "" && !v.isExcused {
			k.report("at %v, after a calm since %v and with the list of %v: %s", v.At, v.calmSince, v.ListedAt, v.problem)
		}
	}
}

func (k *checker) judgeTallies() (verdicts []verdict) {
	var previous Tally
	var calmSince moment
	for i, t := range k.Tallies {
		isCalm := k.isCalmBetween(previous, t)
		if !isCalm {
			calmSince = t.At
		}
		due := max(calmSince+k.Plan.atMost(balanceTime), t.ListedAt+k.Plan.atMost(newListTime))
		if moved := k.lastMove(t.At); moved != 0 {
			due = max(due, moved+k.Plan.atMost(placementTime+moveTime))
		}
		v := verdict{Tally: t, calmSince: calmSince, isCalm: isCalm, isDue: t.At >= due, problem: k.imbalance(t)}
		if k.Plan.has(changingLoads) {
			v.problem = problemUnderLoad(k.Tallies[:i+1])
		}
		v.isExcused = v.isDue && v.problem != "" && k.isDelayedByDeaths(t, due)
		verdicts = append(verdicts, v)
		previous = t
	}
	return verdicts
}

// isDelayedByDeaths reports whether keys with two or more deaths explain why a tally lacks the balance that was due. Such a
// key waits before it starts, and it stays with its holder until its trial is over.
func (k *checker) isDelayedByDeaths(t Tally, due moment) bool {
	hasWaitedTooLong := func(key string) bool {
		return t.At >= due+k.Plan.atMost(longestWait(k.deathsOf(spreadPrefix+key, t.At)))
	}
	if len(t.Unlisted) > 0 || slices.ContainsFunc(t.Missing, hasWaitedTooLong) {
		return false
	}
	since := t.At - k.Plan.atMost(moveTime)
	wasOnTrial := func(c *Claim) bool {
		return c.isOfSpread() && c.Granted != 0 && c.Granted <= t.At && c.Until >= since && k.deathsOf(c.Name, max(c.Granted, since)) >= 2
	}
	return len(t.Missing) > 0 || slices.ContainsFunc(k.Claims, wasOnTrial)
}

// deathsOf returns how many terms of a key have been lost in their trial by some moment, since the last one that outlasted it.
func (k *checker) deathsOf(name string, by moment) (deaths int) {
	for _, c := range k.termsOf(name) {
		switch {
		case min(c.Until, by)-c.Granted >= k.Plan.atMost(trialTime+c.TTL):
			deaths = 0
		case c.Until > by:
		case c.Outcome == lost, c.Outcome == withLife && !k.lives[c.Life].Clean:
			deaths++
		}
	}
	return deaths
}

// longestWait returns how long a key may wait before it starts: 30 s after two deaths, four times as long after each further
// one, and at most 10 minutes. The jitter adds up to half of that.
func longestWait(deaths int) time.Duration {
	waits := []time.Duration{0, 0, 30 * time.Second, 2 * time.Minute, 8 * time.Minute, 10 * time.Minute}
	return waits[min(deaths, len(waits)-1)] * 3 / 2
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
