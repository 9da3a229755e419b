package simulation

import (
	"slices"
	"time"
)

// Features of a deployment of identical instances.
const (
	discovery    feature = "discovery" // is on in every plan of instances, and selects their checks
	laggingLists feature = "lagging lists"
	deadListed   feature = "dead stay listed"
	zones        feature = "zones"
	join         feature = "join"          // all instances have Join, but for one that an operator adds in an outage
	longTTLs     feature = "long TTLs"     // of an hour
	staysListed  feature = "stays listed"  // the instances have that option
	mixedOptions feature = "mixed options" // but only some of them
	syncedLogs   feature = "synced logs"   // as with an explicit Dir; otherwise the logs are buffered

	slowListing   feature = "slow listing"   // some pods run for minutes before they are listed, and not only for seconds
	addressOption feature = "address option" // the instances have Options.Address, so they listen before they are listed
)

// Graceful changes and faults of the list. None of them may cost another instance a lock.
const (
	scale         feature = "scale"
	scaleToZero   feature = "scale to zero"
	rollingUpdate feature = "rolling update"
	badList       feature = "bad list"
)

// Faults of processes and of the network. So are cut and freeze.
const (
	crashSome        feature = "crash"
	crashVoters      feature = "crash voters" // a majority of them, or all
	crashAll         feature = "crash all"
	strandHolder     feature = "strand a holder"   // it is cut off during a founding
	growThenCut      feature = "grow and cut"      // the older instances are cut off, and get answers from before the newer ones
	wrongList        feature = "wrong list"        // it lacks running instances
	forcedDelete     feature = "forced delete"     // all instances are delisted and replaced while they run
	secondDeployment feature = "second deployment" // it swaps an address with the first
	skewedClock      feature = "skewed clock"      // one wall clock among three or more is wrong during a founding
	failingDisk      feature = "failing disk"
)

// Restarts of processes at their addresses.
const (
	sameDirectory  feature = "same directory"
	unlistedGap    feature = "unlisted gap"    // a cluster may be founded without them meanwhile
	otherDirectory feature = "other directory" // a process without their directory runs in between
	olderCopy      feature = "older copy"      // of the directory is put back
	reboot         feature = "reboot"
	lostWrites     feature = "lost writes" // see writeLosses
)

var restartFaults = []feature{sameDirectory, unlistedGap, otherDirectory, olderCopy, reboot, lostWrites}

// lastShutdown records that the last ready instance shuts down. The cluster ends with it, and so do the remote clients' locks.
const lastShutdown feature = "last shutdown"

// misledFounding records a founding from a list that lacks a running instance.
const misledFounding feature = "misled founding"

var instanceFaults = slices.Concat([]feature{crashSome, crashVoters, crashAll, strandHolder, growThenCut, cut, freeze, wrongList, forcedDelete, secondDeployment, skewedClock, failingDisk}, restartFaults, networkFaults,
	illnesses, []feature{composeRestart, deletedNode, slowDisks, faultInInvitation, faultAfterChange}, claimFaults)

var instanceOdds = []featureOdds{
	{discovery, 1, 0}, {strictTier, .9, 0}, {fastTier, .7, 0}, {longHolds, .8, 0}, {ownSessions, .7, 0}, {groups, .15, 0}, {clockRates, .3, 0},
	{laggingLists, .4, 0}, {deadListed, .4, 0}, {zones, .2, 0},

	{scale, .6, 3}, {scaleToZero, .2, 1}, {rollingUpdate, .35, 1}, {badList, .4, 2},
	{crashSome, .4, 2}, {crashVoters, .5, 2}, {crashAll, .25, 1}, {growThenCut, .3, 1}, {cut, .4, 2}, {freeze, .25, 2},
	{strandHolder, .25, 1},

	{clients, .5, 0},

	{minHolds, .4, 0}, {lockDelays, .4, 0}, {join, .3, 0}, {longTTLs, .4, 0},
	{wrongList, .5, 2}, {secondDeployment, .2, 1}, {skewedClock, .25, 1}, {failingDisk, .25, 2}, {forcedDelete, .25, 1},

	{sameDirectory, .2, 2}, {unlistedGap, .25, 2}, {otherDirectory, .15, 1}, {olderCopy, .15, 1}, {reboot, .15, 1},

	{lostWrites, .2, 2}, {syncedLogs, .2, 0},

	{slowListing, .4, 0}, {addressOption, .3, 0},
	{crashLoop, .1, 1}, {slowDisks, .15, 1}, {faultInInvitation, .2, 1}, {faultAfterChange, .2, 1},
}

const (
	maxInstances = 9
	// maxAnswerAge is how far an answer of Discover may lag.
	maxAnswerAge = 30 * time.Second
	// stopTime is how long a founding waits for the pods that have left the list.
	stopTime = 65 * time.Second
)

// newInstancesPlan keeps the default timeouts, since the age of an answer and the grace period do not shrink with them.
// Replicas is the number of instances at the start.
func newInstancesPlan(seed uint64) *Plan {
	d := newDice(seed, "plan of instances")
	p := &Plan{Seed: seed, Replicas: pick(d, 1, 2, 3, 5, 6, 7, 8), Groups: 1, Election: time.Second, TTL: 10 * time.Second}
	graceful := d.chance(.25) // a fault would excuse the loss of a lock
	var kinds []feature
	// A directory that is out of date does harm only in a running cluster, and mostly in a small one.
	onlyRestarts := !graceful && newDice(seed, "only restarts").chance(.4)
	if onlyRestarts {
		p.Replicas = pick(d, 1, 2, 2, 3, 5)
	}
	for _, o := range instanceOdds {
		if onlyRestarts && slices.Contains(restartFaults, o.feature) {
			o.chance *= 4
		} else if onlyRestarts && o.most > 0 {
			continue
		}
		if !d.chance(o.chance) || graceful && slices.Contains(instanceFaults, o.feature) {
			continue
		}
		if p.Features = append(p.Features, o.feature); o.most > 0 {
			kinds = append(kinds, slices.Repeat([]feature{o.feature}, 1+d.IntN(o.most))...)
		}
	}
	// A wrong list may drop a pod that is down, which the option forbids.
	if own := newDice(seed, "options"); own.chance(.6) && !p.has(wrongList) {
		p.Features = append(p.Features, pick(own, []feature{staysListed}, []feature{staysListed, mixedOptions})...)
	}
	p.needOne(d, strictTier, fastTier)
	if p.has(groups) {
		p.Groups = 2
	}
	p.chooseNames(d)
	d.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	next := pick(d, d.upTo(15*time.Second), 20*time.Second, 20*time.Second, 35*time.Second) // the first is during the founding
	p.Span = next
	for _, kind := range kinds {
		e := Event{Kind: kind, At: next, For: d.upTo(pick(d, 5*time.Second, 45*time.Second, 45*time.Second)), Seed: d.Uint64()}
		if kind == wrongList || kind == forcedDelete || kind == skewedClock || kind == unlistedGap { // callers meet the founding that it leads to
			p.Span = max(p.Span, e.At+e.For+maxAnswerAge)
		}
		if kind == wrongList || kind == unlistedGap {
			p.Span = max(p.Span, e.At+e.For+e.waitForDropped()+maxAnswerAge)
		}
		p.Events, p.Span = append(p.Events, e), max(p.Span, e.At+e.For)
		if onlyRestarts && d.chance(.7) {
			next += 4 * p.TTL
		}
		next += pick(d, d.upTo(time.Second), d.upTo(15*time.Second), e.For+d.upTo(30*time.Second))
	}
	p.Span += 35 * time.Second // callers meet the cluster that follows the last fault
	return p
}

// waitForDropped returns by how much an event that takes pods out of the list is prolonged. Most last until the
// instances that remember those pods may found a cluster. In the others, the list names the pods again during that wait.
func (e Event) waitForDropped() time.Duration {
	return pick(newDice(e.Seed, "wait for dropped pods"), 0, stopTime, stopTime, stopTime, stopTime)
}

// instancesRecoveryTime bounds how long undisturbed instances take to be healthy. At worst they wait 30 s for a voter that
// may be running, and then found a cluster. If pods have left the list, that founding may take stopTime longer.
func (p *Plan) instancesRecoveryTime() time.Duration {
	if p.has(laggingLists) {
		return time.Minute + maxAnswerAge
	}
	return time.Minute
}
