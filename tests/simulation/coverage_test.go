package simulation

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// coverage counts the cases that the checks of refusals, losses and the spread have judged. Calls count only in a healthy cluster.
type coverage map[string]int

const idleThroughFault = "idle hold through a fault"

// The cases of the spread. Those of the balance count each calm once.
const (
	unnumberedRenewed = "a session without numbers renews and releases a hold"
	keyMoved          = "spread: a key is handed to another member"
	keyLost           = "spread: a key is lost"
	balanceReached    = "spread: the balance is reached after a fault"
	balanceAfterFault = "spread: the balance is due after a fault"
	balanceOfNewList  = "spread: the balance is due for a changed list"

	loadsDueAfterFault  = "spread: the balance of the loads is due after a fault"
	loadsDueAfterChange = "spread: the balance of the loads is due after their change"
)

// The cases of an operator on call.
const (
	ranNow          = "request: a job runs now"
	madeUpRun       = "request: a missed run is made up"
	requestRepeated = "request: a run comes of a request with several copies"
	requestRefused  = "request: a process refuses a run"
	caughtUp        = "request: several planned times pass in a run"
	movedOnRequest  = "request: a key moves"
)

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
	for _, c := range h.Claims {
		if k.kind(c) == kindUnnumbered && c.Outcome == released && c.Prolonged > c.Granted {
			n[unnumberedRenewed]++
		}
	}
	for _, f := range h.Faults {
		if f.Note == string(earlyBreak) {
			n[f.Note]++
		}
	}
	n.addTerms(k)
	n.addBalances(k)
	n.addRequests(k)
}

func (n coverage) addRequests(k *checker) {
	count := func(name string, applies bool) {
		if applies {
			n[name]++
		}
	}
	for _, j := range k.CronJobs {
		for _, run := range j.RequestedRuns {
			request := j.Requests[run.Request]
			passed, _ := split(j.Planned, func(planned moment) bool { return run.From < planned && planned < run.Until })
			count(ranNow, request.Planned == 0)
			count(madeUpRun, request.Planned != 0 && run.Succeeded)
			count(requestRepeated, request.Copies > 1)
			count(caughtUp, len(passed) > 1 && j.IsBrief && len(k.Plan.Events) == 0)
		}
		for _, request := range j.Requests {
			count(requestRefused, request.IsRefused)
		}
	}
	for _, m := range k.Moves {
		term, next := k.termsAround(m)
		count(movedOnRequest, next != nil && next.Life != term.Life && len(k.Plan.Events) == 0)
	}
	for _, f := range k.Faults {
		count(f.Note, slices.Contains(claimFaults, feature(f.Note)))
	}
}

func (n coverage) addTerms(k *checker) {
	latest := make(map[string]*Claim)
	for _, c := range k.Claims {
		if !c.isOfSpread() {
			continue
		}
		if former := latest[c.Name]; former != nil && former.Outcome == released && former.Life != c.Life {
			n[keyMoved]++
		}
		if c.Outcome == lost {
			n[keyLost]++
		}
		latest[c.Name] = c
	}
}

func (n coverage) addBalances(k *checker) {
	counted := make(map[string]moment) // the start of the latest calm that has counted for a case
	for _, v := range k.judgeTallies() {
		if len(v.Shares) < 2 { // one member is always balanced
			continue
		}
		followsFault := slices.ContainsFunc(k.Faults, func(f *Fault) bool { return f.Kind != scale && f.From <= v.calmSince })
		for name, applies := range map[string]bool{
			balanceReached:    followsFault && v.isCalm && v.problem == "",
			balanceAfterFault: followsFault && v.isDue,
			balanceOfNewList:  v.isDue && v.ListedAt > v.calmSince,

			loadsDueAfterFault:  v.TotalLoad > 0 && v.areLoadsDue() && followsFault,
			loadsDueAfterChange: v.TotalLoad > 0 && v.areLoadsDue() && v.LoadedAt > k.Tallies[0].LoadedAt,
		} {
			if applies && counted[name] != v.calmSince {
				counted[name] = v.calmSince
				n[name]++
			}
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
