package simulation

import (
	"slices"
	"time"
)

// These checks also apply while a pod is ill, which suspends the check that all instances recover.

const (
	// gatheringTime is for how long all listed pods must respond together, so that they can bootstrap a cluster.
	gatheringTime = 12 * time.Second
	// votingTime is how long a running cluster may take to give the healthy pods their votes.
	votingTime = 5 * time.Second
	// maxOutage is for how long locks may pause when an ill pod fails again: it may have been the leader, or a holder's replica.
	maxOutage = 2 * electionTime
	// falseHealthTime is for how long the health may be ok with too few voters.
	falseHealthTime = time.Minute
)

// lastUpset returns the latest moment, up to some moment, at which a fault lasted or an illness began or ended.
func (k *checker) lastUpset(until moment) (last moment) {
	for _, f := range k.Faults {
		switch {
		case f.From > until:
		case slices.Contains(illnesses, f.Kind) && f.To > until:
			last = max(last, f.From)
		default:
			last = max(last, min(f.To, until))
		}
	}
	return last
}

// healthyMajorityLocks: while most listed pods are healthy and nothing else happens, locks work soon, and keep working.
// A bootstrap needs a response from every listed pod. So locks are due once all have responded together with a fresh
// list, or once they have worked for long enough that the healthy pods could take the votes. If pods have left the
// list, a pod in a crash loop may see that only at the first such meeting, and its wait for them begins then.
func (k *checker) healthyMajorityLocks() {
	var calmSince, lag moment
	if k.Plan.has(laggingLists) {
		lag = maxAnswerAge
	}
	due, gatheredSince, workingSince, failingSince := never, never, never, never
	firstGatheredAt := never
	for _, t := range k.Trials {
		upset := k.lastUpset(t.To)
		if 2*t.Healthy <= t.Listed {
			upset = t.To
		}
		if upset > calmSince {
			calmSince = upset
			due, gatheredSince, workingSince = never, never, never
			firstGatheredAt = never
		}
		if t.From < calmSince+lag { // the list may still be wrong
			continue
		}

		isListFresh := t.From >= calmSince+k.Plan.atMost(maxAnswerAge) // it proves that the former pods have ended
		gatheredSince = since(gatheredSince, t.From, t.AllRespond && isListFresh)
		workingSince = since(workingSince, t.From, t.Err == "")
		failingSince = since(failingSince, t.From, t.Err != "")
		firstGatheredAt = min(firstGatheredAt, gatheredSince)
		if t.To-gatheredSince >= gatheringTime && t.To-firstGatheredAt >= gatheringTime+k.waitForDropped(calmSince, never) {
			afterGrace := t.To + k.Plan.atMost(k.Plan.TTL)
			due = min(due, max(afterGrace, calmSince+k.Plan.instancesRecoveryTime()))
		}
		if t.To-workingSince >= votingTime {
			due = min(due, t.To)
		}
		if from := max(failingSince, due); t.From-from > maxOutage {
			k.report("no lock from %v to %v, although %d of %d listed pods are healthy: %s: %s", from, t.To, t.Healthy, t.Listed, t.Life, t.Err)
		}
	}
}

// since returns from when a condition has held without a break, or never. before is the result of the previous look.
func since(before, now moment, holds bool) moment {
	if !holds {
		return never
	}
	return min(before, now)
}

// healthAdmitsMissingVoters: the health is not ok for long while the cluster has fewer voters than its instances allow.
func (k *checker) healthAdmitsMissingVoters() {
	for _, s := range k.Shortfalls {
		if due := k.calmFor(nil, s.From, k.Plan.atMost(falseHealthTime), illnesses...); s.To > due {
			k.report("the health is ok from %v to %v: %s", s.From, s.To, s.Problem)
		}
	}
}
