package simulation

import (
	"cmp"
	"slices"
)

// These checks judge what becomes of an operator's requests.

// requestsRunOnce: the number of a request starts at most one run in a cluster.
func (k *checker) requestsRunOnce() {
	for _, j := range k.CronJobs {
		for i, b := range j.RequestedRuns {
			for _, a := range j.RequestedRuns[:i] {
				number := j.Requests[a.Request].Number
				if number == j.Requests[b.Request].Number && k.isOneCluster(a.From, b.From) {
					k.report("%s: number %d has started %+v, and then %+v", j.Name, number, *a, *b)
				}
			}
		}
	}
}

func (k *checker) isOneCluster(from, to moment) bool {
	return !k.foundedBetween(from, to) && !k.maybeSplitAt(from) && !k.maybeSplitAt(to)
}

// A jobRun is any call of a job's function. request is nil for a scheduled one.
type jobRun struct {
	*CronAttempt
	request *RunRequest
}

// pairsWithARequest calls f with any two runs of which at least one was requested, the earlier one first.
func (k *checker) pairsWithARequest(f func(j *CronJob, a, b jobRun)) {
	for _, j := range k.CronJobs {
		var runs []jobRun
		for _, a := range j.Attempts {
			runs = append(runs, jobRun{a, nil})
		}
		for _, r := range j.RequestedRuns {
			runs = append(runs, jobRun{&r.CronAttempt, j.Requests[r.Request]})
		}
		slices.SortFunc(runs, func(a, b jobRun) int { return cmp.Compare(a.Order, b.Order) })
		for i, b := range runs {
			for _, a := range runs[:i] {
				if (a.request != nil || b.request != nil) && !k.maybeSplitAt(a.From) && !k.maybeSplitAt(b.From) {
					f(j, a, b)
				}
			}
		}
	}
}

// requestedRunsAreExclusive: a requested run overlaps no other run, and the tokens grow.
func (k *checker) requestedRunsAreExclusive() {
	k.pairsWithARequest(func(j *CronJob, a, b jobRun) {
		if a.Until > b.From || a.Token >= b.Token {
			k.report("%s: %+v, and then %+v", j.Name, *a.CronAttempt, *b.CronAttempt)
		}
	})
}

// successesAreNotRepeated: without AtLeastOnce, a planned time succeeds twice only if the job has shown it as MayHaveRun.
// A founding may add that mark between the operator's look and the run, to a time that was not on offer.
func (k *checker) successesAreNotRepeated() {
	k.pairsWithARequest(func(j *CronJob, a, b jobRun) {
		if j.AtLeastOnce || a.Planned != b.Planned || !a.Succeeded || !b.Succeeded {
			return
		}
		r := b.request
		if mayBeMarked := r != nil && (r.MayHaveRun || !r.IsOffered && k.foundedBetween(r.At, b.From)); !mayBeMarked {
			k.report("%s: %+v, and then %+v for the request %+v", j.Name, *a.CronAttempt, *b.CronAttempt, r)
		}
	})
}

// requestsDisplaceNoRun: without faults, a brief job makes each scheduled run after its first.
func (k *checker) requestsDisplaceNoRun() {
	for _, j := range k.CronJobs {
		if !j.IsBrief || len(k.Plan.Events) > 0 || len(j.Attempts) == 0 {
			continue
		}
		for _, planned := range j.Planned {
			wasMade := slices.ContainsFunc(j.Attempts, func(a *CronAttempt) bool { return a.Planned == planned })
			if j.Attempts[0].Planned < planned && planned <= j.Final && !wasMade {
				k.report("%s: the run at %v was skipped", j.Name, planned)
			}
		}
	}
}

// keysMoveOnRequest: without faults, a request soon ends the term of a key. If the key starts again soon, it does so elsewhere.
func (k *checker) keysMoveOnRequest() {
	for _, m := range k.Moves {
		term, next := k.termsAround(m)
		switch {
		case term == nil || len(k.Plan.Events) > 0:
		case term.Until > m.To+2*k.Plan.Election:
			k.report("%v goes on after %+v", term, *m)
		case next != nil && next.Life == term.Life:
			k.report("%v follows %v after %+v", next, term, *m)
		}
	}
}

// termsAround returns the term that an accepted request has met, and the one that has followed soon. Either may be nil.
// It leaves out a young term, which may fail by itself, and the time in which the first pods start.
func (k *checker) termsAround(m *Move) (term, next *Claim) {
	terms := k.termsOf(m.Name)
	i := slices.IndexFunc(terms, func(c *Claim) bool { return c.Granted+k.Plan.Election < m.From && m.From <= c.Until })
	if i < 0 || !m.IsAccepted || k.lastUpset(m.From)+placementTime > m.From {
		return nil, nil
	}
	if i+1 < len(terms) && terms[i+1].Granted < terms[i].Until+placementTime {
		next = terms[i+1]
	}
	return terms[i], next
}

// lastMove returns when the operator has last asked for a move, up to some moment.
func (k *checker) lastMove(until moment) (last moment) {
	for _, m := range k.Moves {
		if m.From <= until {
			last = max(last, min(m.To, until))
		}
	}
	return last
}
