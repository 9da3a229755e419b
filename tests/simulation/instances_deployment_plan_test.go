package simulation

import (
	"slices"
	"time"
)

// Features of instances that run as a Kubernetes Deployment.
const (
	kubernetes feature = "Kubernetes" // is on in every such plan
	fullSurge  feature = "full surge" // all new pods start at once
	threeNodes feature = "three nodes"
	twoCaches  feature = "two caches" // of DNS, with different answers
	noVolume   feature = "no volume"  // at /tmp, so that a container restarts empty
	// The program calls Shutdown with a context that has ended.
	signalContext feature = "the signal's context"
	// In a crash loop or beside a dead node, a good pod restarts too.
	secondFault feature = "second fault"
)

// What the Deployment runs before its first good version.
const (
	lacksLibrary feature = "lacks the library"
	wrongImage   feature = "wrong image"
)

// Events of a Deployment. So are scale and rollingUpdate. The first four deploy a bad version, and undo that.
const (
	crashes           feature = "crashes"
	crashesTogether   feature = "crashes together"
	hangs             feature = "hangs"
	neverStarts       feature = "never starts"
	standbyRestarts   feature = "standby restarts"
	singletonRestarts feature = "singleton restarts"
	standbyNodeDies   feature = "standby's node dies"
	singletonNodeDies feature = "singleton's node dies"
	changingList      feature = "changing list" // after a lost majority
	withoutShutdown   feature = "update without Shutdown"
	nodeDiesInUpdate  feature = "node dies in an update"
)

// Events in which pods of the good version crash, and wait for the kubelet's backoff.
const (
	voterCrashLoop   feature = "voter in a crash loop"
	crashesInTurn    feature = "crashes in turn"   // no two pods are down together
	majorityRestarts feature = "majority restarts" // beside a pod that stays down
	restartWithJoin  feature = "all restart with Join"
	founderCrashLoop feature = "founder in a crash loop" // the pod with the lowest address
)

var deploymentFaults = []feature{crashes, crashesTogether, hangs, standbyRestarts, singletonRestarts, standbyNodeDies, singletonNodeDies, changingList, withoutShutdown,
	voterCrashLoop, crashesInTurn, nodeDiesInUpdate, majorityRestarts, restartWithJoin, founderCrashLoop, deadlyKey, podsRestartInTurn, machineDies}

// needVolume are the features whose goals assume that a restarted process finds its replica.
var needVolume = []feature{secondFault, standbyRestarts, singletonRestarts, majorityRestarts, restartWithJoin}

var deploymentOdds = []featureOdds{
	{discovery, 1, 0}, {kubernetes, 1, 0}, {strictTier, 1, 0}, {fastTier, .7, 0},
	{fullSurge, .3, 0}, {threeNodes, .5, 0}, {twoCaches, .25, 0}, {laggingLists, .25, 0}, {secondFault, .5, 0},
	{lacksLibrary, .15, 0}, {wrongImage, .15, 0},

	{scale, .15, 1}, {rollingUpdate, .25, 1}, {crashes, .3, 1}, {crashesTogether, .25, 1}, {hangs, .2, 1}, {neverStarts, .1, 1},
	{standbyRestarts, .4, 2}, {singletonRestarts, .4, 2}, {standbyNodeDies, .3, 1}, {singletonNodeDies, .25, 1}, {changingList, .1, 1},
	{withoutShutdown, .15, 1},

	{staysListed, .7, 0}, {noVolume, .25, 0},
	{voterCrashLoop, .3, 1}, {crashesInTurn, .25, 1}, {nodeDiesInUpdate, .25, 1}, {majorityRestarts, .3, 1}, {restartWithJoin, .15, 1}, {founderCrashLoop, .15, 1},

	{slowListing, .3, 0}, {addressOption, .25, 0},
}

const maxPods = 12

// newDeploymentPlan draws a plan whose events follow each other, so that each pause has one cause.
func newDeploymentPlan(seed uint64) *Plan {
	d := newDice(seed, "plan of a Deployment")
	p := deploymentOf(seed, pick(d, 1, 2, 2, 3, 3, 4+d.IntN(2), 4+d.IntN(maxPods-3)))
	p.MinReady = pick(d, 0, 0, 10*time.Second, 30*time.Second)
	for _, o := range deploymentOdds {
		if !d.chance(o.chance) || p.has(o.feature) {
			continue
		}
		if p.Features = append(p.Features, o.feature); o.most == 0 {
			continue
		}
		for range 1 + d.IntN(o.most) {
			span := pick(d, 20*time.Second, 20*time.Second, time.Minute) + d.upTo(pick(d, 20*time.Second, time.Minute))
			if o.feature == standbyRestarts || o.feature == singletonRestarts {
				span = d.upTo(pick(d, quickRestart, quickRestart, p.TTL, 4*p.TTL))
			}
			p.Events = append(p.Events, Event{Kind: o.feature, For: span, Seed: d.Uint64()})
		}
	}
	if p.has(noVolume) {
		p = p.without(needVolume...)
	}
	if !p.has(staysListed) {
		p = p.without(majorityRestarts, restartWithJoin)
	}
	d.Shuffle(len(p.Events), func(i, j int) { p.Events[i], p.Events[j] = p.Events[j], p.Events[i] })
	p.Events = p.Events[:min(len(p.Events), 3)] // many short runs try more sizes and features than a few long ones
	return p
}

// deploymentOf returns a plan without events. Its callers go on until the run ends.
func deploymentOf(seed uint64, pods int, features ...feature) *Plan {
	return &Plan{Seed: seed, Replicas: pods, Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 24 * time.Hour,
		Features: slices.Concat([]feature{discovery, kubernetes, strictTier}, features)}
}
