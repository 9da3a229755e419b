package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHoldingIsCheapOnlyIfAllLocksAreHeld(t *testing.T) {
	strict := row{Job: holdJob, Locks: 24, Where: strictOnly, Values: map[string]float64{"cpu_percent": 10}}
	for _, missing := range []string{"locks_lost", "locks_not_taken"} {
		for n, verdict := range []string{"met", "MISSED"} {
			both := row{Job: holdJob, Locks: 48, Where: bothTiers, Values: map[string]float64{"cpu_percent": 20, missing: float64(n)}}
			require.Contains(t, printedGoals(strict, both), "to strict locks only 2 at most 3 "+verdict, missing)
		}
	}
}
