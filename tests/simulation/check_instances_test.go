package simulation

import (
	"slices"
	"strings"
	"time"
)

// instanceChecks are the guarantees of identical instances. The other checks need the log of one cluster, or its fixed replicas.
var instanceChecks = []namedCheck{
	{"exclusion", (*checker).exclusion},
	{"token order", (*checker).tokenOrder},
	{"ticks", (*checker).ticksOnce},
	{"cron runs are exclusive", (*checker).cronRunsAreExclusive},
	{"cron runs are made up", (*checker).cronRunsAreMadeUp},
	{"cron calls keep planning", (*checker).cronCallsKeepPlanning},
	{"cron misses are reported", (*checker).cronMissesAreReported},
	{"cron limits hold", (*checker).cronLimitsHold},
	{"cron shutdowns are no deaths", (*checker).cronShutdownsAreNoDeaths},
	{"cron skips are not called unknown", (*checker).cronUnknownRunsAreUnknown},
	{"requests run once", (*checker).requestsRunOnce},
	{"requested runs are exclusive", (*checker).requestedRunsAreExclusive},
	{"successes are not repeated", (*checker).successesAreNotRepeated},
	{"requests displace no run", (*checker).requestsDisplaceNoRun},
	{"keys move on request", (*checker).keysMoveOnRequest},
	{"keys are balanced", (*checker).keysAreBalanced},
	{"loads are balanced", (*checker).loadsAreBalanced},
	{"keys pause briefly", (*checker).keysPauseBriefly},
	{"pods have few keys", (*checker).podsHaveFewKeys},
	{"keys do not move", (*checker).keysDoNotMove},
	{"harmless keys keep running", (*checker).harmlessKeysKeepRunning},
	{"a deadly key backs off", (*checker).deadlyKeyBacksOff},
	{"a deadly key is named", (*checker).deadlyKeyIsNamed},
	{"promises to survivors", (*checker).promisesToSurvivors},
	{"graceful changes cost no lock", (*checker).gracefulChangesCostNoLock},
	{"instances recover", (*checker).instancesRecover},
	{"a healthy majority locks", (*checker).healthyMajorityLocks},
	{"health admits missing voters", (*checker).healthAdmitsMissingVoters},
	{"pauses are short", (*checker).pausesAreShort},
	{"runs are not skipped", (*checker).runsAreNotSkipped},
	{"good pods keep their locks", (*checker).goodPodsKeepTheirLocks},
	{"no overload", (*checker).noOverload},
	{"no false outage", (*checker).noFalseOutage},
	{"progress", (*checker).progress},
	{"surprise", (*checker).noSurprises},
}

// detectionTime is for how many election timeouts instances may look healthy after a fault.
const detectionTime = 5

// healthyAfter returns the first moment, from some moment on, at which all instances were healthy.
func (k *checker) healthyAfter(from moment) moment {
	for _, p := range k.Polls {
		if p.Problem == "" && p.To >= from {
			return max(p.From, from)
		}
	}
	return never
}

// gracefulChangesCostNoLock: a hold is lost only between a crash, cut or freeze and one TTL after the recovery from it.
// A remote client also loses its holds when the last instance shuts down.
func (k *checker) gracefulChangesCostNoLock() {
	for _, c := range k.Claims {
		if c.Outcome == lost && !slices.ContainsFunc(k.Faults, func(f *Fault) bool {
			isExcuse := slices.Contains(instanceFaults, f.Kind) || slices.Contains(deploymentFaults, f.Kind) ||
				f.Kind == lastShutdown && k.kind(c) == kindClient || k.isolatesReplicas(f, c.Until)
			return isExcuse && f.From <= c.Until+k.Plan.Election/4 && // a term is polled
				c.Until <= k.healthyAfter(f.To+detectionTime*k.Plan.Election)+k.Plan.atMost(k.Plan.TTL)
		}) {
			k.report("%v", c)
		}
	}
}

// isolatesReplicas reports whether, by some moment, f has kept the list from instances for maxAnswerAge while their last
// answer may name a silent instance. They must stop serving, since the list may have dropped them. That answer may be two
// election timeouts older than f. An instance is silent until an answer has given it its address, and after its end unless
// they have its goodbye.
func (k *checker) isolatesReplicas(f *Fault, by moment) bool {
	by = min(by, f.To)
	givesNoAnswer := slices.ContainsFunc([]listFault{listFails, listEmpty, listHangs}, func(how listFault) bool { return strings.HasPrefix(f.Note, string(how)) })
	if f.Kind != badList || !givesNoAnswer || by-f.From < k.Plan.atLeast(maxAnswerAge)-2*k.Plan.Election {
		return false
	}
	lag := 2 * k.Plan.Election
	if k.Plan.has(laggingLists) || slices.ContainsFunc(k.Faults, func(other *Fault) bool { return other != f && other.Kind == badList && other.From <= by }) {
		lag += maxAnswerAge
	}
	instances, _ := split(k.Lives, func(l *Life) bool { return l.Kind == kindInstance && l.Begun <= by })
	withoutList, _ := split(instances, func(l *Life) bool {
		return (l.Ended == 0 || l.Ended > by) && (len(f.Pods) == 0 || slices.Contains(f.Pods, l.Process))
	})
	isSilent := func(l *Life) bool {
		if l.Ended == 0 || l.Ended > by {
			return l.Ready == 0 || l.Ready > f.From
		}
		listedUntil := max(l.Ended, l.Gone)
		for _, other := range k.Faults {
			if other.Kind == deadListed && other.Note == l.Process {
				listedUntil = max(listedUntil, other.To)
			}
		}
		// A goodbye goes to the instances in the sender's list, which may lack the newest ones.
		missedGoodbye := func(other *Life) bool { return other.Ready == 0 || other.Ready > min(l.Ended, f.From)-lag }
		return listedUntil >= f.From-lag && (!l.Clean || l.Ready == 0 || slices.ContainsFunc(withoutList, missedGoodbye))
	}
	return len(withoutList) > 0 && slices.ContainsFunc(instances, isSilent)
}

// promisesToSurvivors: while an instance runs, no founding shortens the Remaining, LockDelay or MinHold of its strict holds.
func (k *checker) promisesToSurvivors() {
	k.grantedPairs(func(a, b *Claim) {
		ended := k.lives[a.Life].Ended
		if k.kind(a) != kindInstance || ended != 0 && ended <= b.Granted || a.fast() || !a.relied() || !b.relied() || !conflict(a, b, b.Granted) {
			return
		}
		due := a.Asked + k.Plan.atLeast(a.MinHold)
		if a.Outcome == lost {
			due = max(a.Promised, a.Until+k.Plan.atLeast(a.LockDelay))
		} else if a.Freed == 0 && !slices.ContainsFunc(k.Foundings, func(at moment) bool { return a.Granted <= at && at <= b.Granted }) {
			due = min(due, a.Until+k.Plan.atLeast(a.LockDelay)) // the session may have expired before the release arrived
		}
		if b.Granted < due && !k.maybeSplitAt(a.Until) && !k.maybeSplitAt(b.Granted) {
			k.report("%v keeps the lock until %v, and then %v", a, due, b)
		}
	})
}

// instancesRecover: whenever nothing happens for long enough, all instances are healthy in one cluster.
func (k *checker) instancesRecover() {
	for _, p := range k.Polls {
		if due := k.calmFor(nil, p.From, k.Plan.instancesRecoveryTime()+k.waitForDropped(p.From, p.To)); p.Problem != "" && p.To > due {
			k.report("not healthy from %v to %v, which was due at %v: %s", p.From, p.To, due, p.Problem)
		}
	}
}

// waitForDropped returns for how long a founding in a span may have waited for pods that had left the list. It returns 0
// if there was no such founding.
func (k *checker) waitForDropped(from, to moment) time.Duration {
	followsDrop := func(at moment) bool {
		return from <= at && at <= to && slices.ContainsFunc(k.Drops, func(drop moment) bool { return k.isRemembered(drop, at) })
	}
	if slices.ContainsFunc(k.Foundings, followsDrop) {
		return k.Plan.atMost(stopTime)
	}
	return 0
}

// isRemembered reports whether, at some moment, an instance may remember the pods that left the list at drop. The instances
// forget them in a healthy cluster, once no cache names them. The record of a pod that was down at that time still has them.
func (k *checker) isRemembered(drop, at moment) bool {
	forgottenAt := k.healthyAfter(drop + maxAnswerAge + detectionTime*k.Plan.Election)
	hasOlderRecord := func(next *Life) bool {
		return forgottenAt <= next.Begun && next.Begun <= at && slices.ContainsFunc(k.Lives, func(former *Life) bool {
			return former.Process == next.Process && former.Ended != 0 && former.Ended <= forgottenAt && former.Begun < drop+maxAnswerAge
		})
	}
	return drop < at && (at < forgottenAt || slices.ContainsFunc(k.Lives, hasOlderRecord))
}
