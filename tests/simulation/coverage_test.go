package simulation

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// coverage counts the cases that the checks of refusals and losses have judged. Calls count only in a healthy cluster.
type coverage map[string]int

const idleThroughFault = "idle hold through a fault"

func callCase(k kind, isFast bool, method string) string {
	if isFast {
		return fmt.Sprint(k, ": fast ", method)
	}
	return fmt.Sprint(k, ": strict ", method)
}

// callCases returns the acquires and reads of some kinds of callers in both tiers, and the events that have short deadlines.
func callCases(kinds ...kind) []string {
	cases := []string{string(bursts), string(longerPath)}
	for _, k := range kinds {
		for _, method := range []string{"Acquire", "Describe"} {
			cases = append(cases, callCase(k, false, method), callCase(k, true, method))
		}
	}
	return cases
}

func (n coverage) add(h *History) {
	n["seeds"]++
	k := newChecker(h)
	for _, c := range h.Calls {
		if !k.healthyFor(c) {
			continue
		}
		if n[callCase(k.lives[c.Life].Kind, isFast(c.Name), c.Method)]++; c.Event != "" {
			n[string(c.Event)]++
		}
	}
	for _, c := range h.Claims { // three leases of four election timeouts
		if c.Idle && c.relied() && c.Until-c.Granted > 12*h.Plan.Election && k.disturbed(c, c.Granted, c.Until, slotMoved) {
			n[idleThroughFault]++
		}
	}
	for _, f := range h.Faults {
		if f.Note == string(earlyBreak) {
			n[f.Note]++
		}
	}
}

// require logs the counts. The default seeds must have met each of the given cases.
func (n coverage) require(t *testing.T, seeds int, cases []string) {
	for _, name := range slices.Sorted(maps.Keys(n)) {
		t.Logf("%6d %s", n[name], name)
	}
	if n["seeds"] < seeds || testing.Short() || os.Getenv(testenv.SeedVar) != "" || os.Getenv(withoutVar) != "" {
		return
	}
	for _, name := range cases {
		if n[name] == 0 {
			t.Errorf("no seed has the case %q", name)
		}
	}
}
