package simulation

import (
	"fmt"
	"slices"
	"time"
)

// A violation is a broken guarantee.
type violation struct{ check, text string }

func (v violation) String() string { return v.check + ": " + v.text }

type namedCheck struct {
	name string
	run  func(*checker)
}

// checks are the guarantees. exceptions_test.go has the cases in which the documentation does not give them.
var checks = []namedCheck{
	{"exclusion", (*checker).exclusion},
	{"holder knows first", (*checker).holderKnowsFirst},
	{"forced holder is told", (*checker).forcedHolderIsTold},
	{"holds are shown", (*checker).holdsAreShown},
	{"token order", (*checker).tokenOrder},
	{"tokens grow across a wrong Dir", (*checker).tokensPassAWrongDir},
	{"tokens follow the clock", (*checker).tokensFollowTheClock},
	{"arrival order", (*checker).arrivalOrder},
	{"waits last", (*checker).waitsLast},
	{"bounds in time", (*checker).boundsInTime},
	{"quotas", (*checker).quotasKept},
	{"ticks", (*checker).ticksOnce},
	{"freed in time", (*checker).freedInTime},
	{"no refusal without a holder", (*checker).noRefusalWithoutHolder},
	{"no loss without a fault", (*checker).noLossWithoutFault},
	{"Shutdown succeeds", (*checker).shutdownSucceeds},
	{"a replica without a quorum says so", (*checker).cutOffReplicaSaysSo},
	{"no overload", (*checker).noOverload},
	{"no false outage", (*checker).noFalseOutage},
	{"keys are balanced", (*checker).keysAreBalanced},
	{"progress", (*checker).progress},
	{"strangers do no harm", (*checker).strangersDoNoHarm},
	{"recovery", (*checker).recovery},
	{"truthful status", (*checker).truthfulStatus},
	{"surprise", (*checker).noSurprises},
}

// A checker holds a history against the guarantees.
type checker struct {
	*History
	lives    map[string]*Life
	names    []string
	byName   map[string][]*Claim   // in the order in which they were asked
	requests map[string][]*Request // by life
	dues     map[*Claim]due
	running  string
	found    []violation
}

func newChecker(h *History) *checker {
	k := &checker{History: h, lives: map[string]*Life{}, byName: map[string][]*Claim{}, requests: map[string][]*Request{}}
	for _, l := range h.Lives {
		k.lives[l.Name] = l
	}
	for _, c := range h.Claims {
		if k.byName[c.Name] == nil {
			k.names = append(k.names, c.Name)
		}
		k.byName[c.Name] = append(k.byName[c.Name], c)
	}
	for _, r := range h.Requests {
		k.requests[r.Life] = append(k.requests[r.Life], r)
	}
	return k
}

func check(h *History) []violation {
	k := newChecker(h)
	applicable := instanceChecks
	if !h.Plan.has(discovery) {
		applicable = checks
		k.findDues()
	}
	for _, c := range applicable {
		k.running = c.name
		c.run(k)
	}
	return k.found
}

// report records the first violation of each check: later ones mostly follow from it.
func (k *checker) report(format string, args ...any) {
	if !slices.ContainsFunc(k.found, func(v violation) bool { return v.check == k.running }) {
		k.found = append(k.found, violation{k.running, fmt.Sprintf(format, args...)})
	}
}

func (k *checker) kind(c *Claim) kind { return k.lives[c.Life].Kind }

// grantedPairs calls f with any two grants of one name, the earlier one first.
func (k *checker) grantedPairs(f func(a, b *Claim)) {
	for _, name := range k.names {
		granted := slices.DeleteFunc(slices.Clone(k.byName[name]), func(c *Claim) bool { return c.Granted == 0 })
		slices.SortStableFunc(granted, func(a, b *Claim) int { return int(a.Granted - b.Granted) })
		for i, a := range granted {
			for _, b := range granted[i+1:] {
				f(a, b)
			}
		}
	}
}

// concerns reports whether a fault can have an effect on a claim.
func (k *checker) concerns(f *Fault, c *Claim) bool {
	if f.Slot >= 0 {
		return c.fast() && c.Slot == f.Slot
	}
	return f.Process == "" || f.Process == k.lives[c.Life].Process
}

// disturbed reports whether a fault that concerns a claim lasts into a span. Faults of the kinds named do not count.
func (k *checker) disturbed(c *Claim, from, to moment, harmless ...feature) bool {
	return slices.ContainsFunc(k.Faults, func(f *Fault) bool {
		return f.From <= to && f.To >= from && k.concerns(f, c) && !slices.Contains(harmless, f.Kind)
	})
}

// calmFor returns the end of the first span d, from a moment on, that no fault of a claim disturbs.
func (k *checker) calmFor(c *Claim, from moment, d time.Duration, harmless ...feature) moment {
	for moved := true; moved && from < never; {
		moved = false
		for _, f := range k.Faults {
			if f.From <= from+d && f.To > from && k.concerns(f, c) && !slices.Contains(harmless, f.Kind) {
				from, moved = f.To, true
			}
		}
	}
	return from + d
}

// atLeast and atMost return the true time in which a machine can count d.
func (p *Plan) atLeast(d time.Duration) time.Duration {
	if p.has(clockRates) {
		return d * 1000 / 1061
	}
	return d
}

func (p *Plan) atMost(d time.Duration) time.Duration {
	if p.has(clockRates) {
		return d * 1000 / 939
	}
	return d
}

func (k *checker) noSurprises() {
	for _, text := range k.Surprises {
		k.report("%s", text)
	}
}
