package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// This file has what a spread must achieve in a plan with changingLoads, in place of even numbers of keys.

const (
	// loadBalanceTime is how long after the last fault, or the last change of the loads, their balance is due.
	loadBalanceTime = 3 * time.Minute
	// maxOverload bounds the load of the busiest pod, as a multiple of the larger of the average load and the heaviest key.
	maxOverload = 1.2
)

// loadsAreBalanced: three minutes after the last fault or change of the loads, no pod has more than maxOverload allows.
func (k *checker) loadsAreBalanced() {
	if !k.Plan.has(changingLoads) {
		return
	}
	for _, v := range k.judgeTallies() {
		if overload := v.overload(); v.areLoadsDue() && overload > maxOverload {
			k.report("at %v, after a calm since %v and with the loads of %v: the busiest pod has %.2f times the lowest possible load: %+v",
				v.At, v.calmSince, v.LoadedAt, overload, v.Shares)
		}
	}
}

func (v verdict) areLoadsDue() bool { return v.At >= max(v.calmSince, v.LoadedAt)+loadBalanceTime }

// overload returns the load of the busiest pod, as a multiple of the larger of the average load and the heaviest key.
func (t Tally) overload() float64 {
	if len(t.Shares) == 0 {
		return 0
	}
	busiest := slices.MaxFunc(t.Shares, func(a, b Share) int { return cmp.Compare(a.Load, b.Load) })
	return busiest.Load / max(t.TotalLoad/float64(len(t.Shares)), t.HeaviestKey)
}

// problemUnderLoad returns "" if, at the last of some tallies, the listed keys run and no pod is above the ceiling.
// Keys may move for their loads at any time, so a tally can meet one between two terms.
func problemUnderLoad(tallies []Tally) string {
	t := tallies[len(tallies)-1]
	missing := t.Missing
	for _, earlier := range slices.Backward(tallies) {
		missing, _ = split(missing, func(key string) bool { return slices.Contains(earlier.Missing, key) })
		if t.At-earlier.At >= placementTime {
			break
		}
	}
	if len(missing) > 0 {
		return fmt.Sprintf("the keys %v do not run", missing)
	}
	pods := max(len(t.Shares), 1)
	ceiling := (2*numLoadedKeys + pods - 1) / pods
	if slices.ContainsFunc(t.Shares, func(s Share) bool { return s.Keys > ceiling }) {
		return fmt.Sprintf("a pod has more than %d keys: %+v", ceiling, t.Shares)
	}
	return ""
}
