package manifesttest

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// A term is the time for which the singleton or a tenant ran in one process. All pods share the kernel's clock.
type term struct {
	process    string
	token      uint64
	start, end time.Time // end is zero while it runs
}

// terms are the terms of one election.
type terms []term

// stop ends the term that was added last.
func (ts terms) stop(process string, token uint64, at time.Time) error {
	last := len(ts) - 1
	if last < 0 || ts[last].process != process || ts[last].token != token {
		return errors.New("a term ends that has not begun")
	}
	ts[last].end = at
	return nil
}

// complete ends the terms of the processes that were killed, and puts all terms in the order of time.
func (ts terms) complete(killed map[string]time.Time) {
	for i, t := range ts {
		if t.end.IsZero() {
			ts[i].end = killed[t.process]
		}
	}
	slices.SortFunc(ts, func(a, b term) int { return a.start.Compare(b.start) })
}

// violations returns an error for each term that overlaps the one before it, or has no greater token.
func (ts terms) violations(name string) (violations []error) {
	for i := 1; i < len(ts); i++ {
		earlier, later := ts[i-1], ts[i]
		if earlier.end.IsZero() || earlier.end.After(later.start) {
			violations = append(violations, fmt.Errorf("%s ran twice: it started in %s at %v, and had not stopped in %s", name, later.process, later.start, earlier.process))
		}
		if later.token <= earlier.token {
			violations = append(violations, fmt.Errorf("the token did not grow for %s: %d in %s, then %d in %s", name, earlier.token, earlier.process, later.token, later.process))
		}
	}
	return violations
}

// running returns the latest term, if it has not ended.
func (ts terms) running() (term, bool) {
	if len(ts) == 0 {
		return term{}, false
	}
	last := ts[len(ts)-1]
	return last, last.end.IsZero()
}

// pauses returns, for each term that began after a time, for how long no term had run before it.
func (ts terms) pauses(after time.Time) (pauses []time.Duration) {
	for i := 1; i < len(ts); i++ {
		if ts[i].start.After(after) {
			pauses = append(pauses, ts[i].start.Sub(ts[i-1].end).Round(time.Millisecond))
		}
	}
	return pauses
}
