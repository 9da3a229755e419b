package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// In these events, the keys of a Deployment's spread meet trouble. They follow each other, and the pods run the program of
// spread_tenants_test.go. So each pause of a key has one cause.

// fixedTenants is on in every such plan.
const fixedTenants feature = "fixed tenants"

// How the first pods start.
const (
	podsStartInTurn    feature = "pods start in turn"
	membersStartInTurn feature = "members start in turn" // their pods are in the cluster already
)

// The events.
const (
	deadlyKey          feature = "deadly key"
	podBreaks          feature = "pod breaks" // all keys fail there, and only there
	brokenPodJoins     feature = "broken pod joins"
	keysFailEverywhere feature = "keys fail everywhere"
	podsRecoverInTurn  feature = "pods recover in turn" // from a failing health check
	onePodRecovers     feature = "one pod recovers"
	podsRestartInTurn  feature = "pods restart in turn"
	machineDies        feature = "machine dies" // while its keys are young
)

// The goals of a spread, which docs/ELECTIONS.md gives for users.
const (
	// ceilingPatience is for how long free keys wait for the pods that are away, once the others are at the ceiling.
	ceilingPatience = 15 * time.Second
	// placementTime is how long the members may take to start a key that need not wait.
	placementTime = 5 * time.Second
	// escapeTime is how long the keys of a broken pod may take to work elsewhere.
	escapeTime = 2 * time.Minute
	// maxProbePause is the longest time for which a broken pod tries no key.
	maxProbePause = 5 * time.Minute
	// keysResumeTime is how long keys may take to work again after they have failed everywhere.
	keysResumeTime = 15 * time.Second
	// deadlyKeyTime is for how long the deadly key is listed.
	deadlyKeyTime = 10 * time.Minute
)

// turnGap is the time between two pods that start or recover in turn.
const turnGap = 2 * time.Second

// keyTroubles has what the seeds play, one after the other.
var keyTroubles = [][]feature{
	{podsStartInTurn, podsRecoverInTurn, keysFailEverywhere, onePodRecovers},
	{deadlyKey},
	{brokenPodJoins},
	{membersStartInTurn, podsRestartInTurn},
	{machineDies, podBreaks},
}

// Release d59d7776 fails each of the default seeds.
func TestInstancesWithTroubledKeys(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	simulate(t, len(keyTroubles), playInstances, func(seed uint64) *Plan {
		d := newDice(seed, "plan of troubled keys")
		features := keyTroubles[seed%uint64(len(keyTroubles))]
		pods := pick(d, 3, 3, 4, 5)
		if features[0] == podsStartInTurn || features[0] == membersStartInTurn {
			pods = 5 + d.IntN(2) // with fewer, the ceiling would allow one pod most of the keys
		}
		p := deploymentOf(seed, pods, slices.Concat([]feature{fixedTenants, staysListed}, features)...)
		for _, kind := range features {
			if kind != podsStartInTurn && kind != membersStartInTurn {
				p.Events = append(p.Events, Event{Kind: kind, For: 20*time.Second + d.upTo(time.Minute), Seed: d.Uint64()})
			}
		}
		d.Shuffle(len(p.Events), func(i, j int) { p.Events[i], p.Events[j] = p.Events[j], p.Events[i] })
		return p
	})
}

// turnOf returns how long one of the first pods waits, if the plan has that way of starting in turn.
func (w *world) turnOf(p *process, way feature) time.Duration {
	if !w.has(way) || p.lives > 1 || int(p.id) > w.Replicas {
		return 0
	}
	return time.Duration(p.id-1) * turnGap
}

// expectAtMost expects that none of the pods runs more than so many keys at once. No pods stand for all.
func (c *controller) expectAtMost(keys int, pods ...*pod) (end func()) {
	return c.pursue(&Goal{What: keysAreFew, Keys: keys, Processes: namesOf(pods)})
}

// expectCeiling expects that no pod runs more than twice an even share.
func (c *controller) expectCeiling() (end func()) {
	pods := read(c.world, &c.replicas)
	return c.expectAtMost(2 * ((numTenants + pods - 1) / pods))
}

// awaitAllKeys waits until all listed keys work. It gives up after limit, since the checks report that.
func (c *controller) awaitAllKeys(limit time.Duration) {
	since := c.now()
	c.await(limit+tallyPeriod, func() bool {
		tallies := read(c.world, &c.history.Tallies)
		return len(tallies) > 0 && tallies[len(tallies)-1].At > since && len(tallies[len(tallies)-1].Missing) == 0
	})
}

// listDeadlyKey lists a key that kills each process that runs it, and later removes that key.
func (c *controller) listDeadlyKey(e Event, d dice) {
	pause(c.ctx, e.For) // the other keys may be in their first minute, or past it
	lifetime := d.upTo(pick(d, time.Millisecond, time.Second, time.Second, 20*time.Second))
	c.changeTenants(func(t *tenants) { t.lifetime, t.kill = lifetime, c.killAtOnce })
	endService := c.expectService(c.podsThat(isGood))
	endGoal := c.expect(deadlyKeyIsContained, 0)
	c.listTenants(deadlyTenant)
	pause(c.ctx, deadlyKeyTime)
	endGoal()
	endService()
	c.listTenants()
	// The key can still kill a process until all members have a new list. The run must not end before that, or no kubelet would
	// restart the process.
	pause(c.ctx, listInterval+placementTime)
}

// killAtOnce cuts a process off before its kubelet notices, so the process can tell nobody of its end.
func (c *controller) killAtOnce(l *life) {
	for _, p := range c.podsThat(func(p *kubePod) bool { return p.life == l }) {
		c.logf("the deadly key kills %s", l.Name)
		p.host.Kill()
		c.crashPods(p)
	}
}

// breakPod lets all keys fail on one pod, for long enough that it probes. After its repair, the pod must get a key again.
// The rest of its share is due with the balance.
func (c *controller) breakPod(e Event, d dice) {
	name := pick(d, c.podsThat(isGood)...).name
	if e.Kind == brokenPodJoins {
		name = fmt.Sprint(kindInstance, read(c.world, &c.created)+1)
	}
	failureTime := d.upTo(pick(d, time.Millisecond, 3*time.Second))
	endEscape := c.expect(keysWork, escapeTime)
	c.changeTenants(func(t *tenants) { t.isBroken[name], t.failureTime = true, failureTime })
	if e.Kind == brokenPodJoins {
		c.note(func() { c.replicas++ })
	}
	if !c.await(2*balanceTime, func() bool { return c.hasClaim(name, func(claim *Claim) bool { return claim.Failed }) }) {
		c.surprise("no key has failed on the broken pod %s", name)
	}
	pause(c.ctx, escapeTime+c.Election)
	endEscape()

	broken := c.podsThat(func(p *kubePod) bool { return p.name == name })[0]
	endProbes, endPauses := c.expectAtMost(1, broken.pod), c.expect(keysWork, failureTime+placementTime)
	pause(c.ctx, e.For)
	endProbes()
	defer endPauses()
	c.changeTenants(func(t *tenants) { t.isBroken[name] = false })
	if !c.await(maxProbePause+placementTime, func() bool { return c.keysOf(name) > 0 }) {
		c.surprise("the repaired pod %s gets no key", name)
	}
}

// hasClaim reports whether a process has a claim that matches.
func (w *world) hasClaim(process string, match func(*Claim) bool) (found bool) {
	w.note(func() {
		k := newChecker(w.history)
		found = slices.ContainsFunc(k.Claims, func(c *Claim) bool { return k.lives[c.Life].Process == process && match(c) })
	})
	return found
}

// keysOf returns the number of keys that work in a process.
func (w *world) keysOf(process string) (keys int) {
	w.note(func() {
		for _, m := range w.members {
			if m.life.Process == process {
				keys += len(m.running)
			}
		}
	})
	return keys
}

// failKeysEverywhere plays an outage of the tenants' database. It lasts longer than a broken pod may keep its keys.
func (c *controller) failKeysEverywhere(e Event, d dice) {
	defer c.expect(keysStay, 0)()
	pods, failureTime := c.podsThat(isGood), d.upTo(pick(d, time.Millisecond, time.Second))
	setBroken := func(isBroken bool) {
		c.changeTenants(func(t *tenants) {
			t.failureTime = failureTime
			for _, p := range pods {
				t.isBroken[p.name] = isBroken
			}
		})
	}
	setBroken(true)
	pause(c.ctx, escapeTime+e.For)
	setBroken(false)
	defer c.expect(keysWork, keysResumeTime)()
	pause(c.ctx, keysResumeTime+c.Election)
}

// failHealthChecks lets the health checks of all pods fail for a while. It returns the pods in random order.
func (c *controller) failHealthChecks(e Event, d dice) []*kubePod {
	pods := c.podsThat(isGood)
	d.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
	c.setHealth(false, pods...)
	pause(c.ctx, e.For)
	return pods
}

func (c *controller) setHealth(isHealthy bool, pods ...*kubePod) {
	c.changeTenants(func(t *tenants) {
		for _, p := range pods {
			t.isUnhealthy[p.name] = !isHealthy
		}
	})
}

func (c *controller) recoverInTurn(e Event, d dice) {
	defer c.expectCeiling()()
	pods := c.failHealthChecks(e, d)
	defer c.expect(keysWork, ceilingPatience+placementTime)()
	for _, p := range pods {
		c.setHealth(true, p)
		pause(c.ctx, turnGap)
	}
	c.awaitAllKeys(ceilingPatience + placementTime)
}

// recoverOnePod shows that the ceiling keeps no key waiting for pods that stay away.
func (c *controller) recoverOnePod(e Event, d dice) {
	pods := c.failHealthChecks(e, d)
	defer c.expect(keysWork, ceilingPatience+placementTime)()
	c.setHealth(true, pods[0])
	c.awaitAllKeys(ceilingPatience + placementTime)
	c.setHealth(true, pods...)
}

// restartInTurn crashes all pods but one, each soon after the previous one is ready again.
func (c *controller) restartInTurn(d dice) {
	defer c.expectCeiling()()
	pods := c.podsThat(isGood)
	d.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
	for _, p := range pods[1:] {
		c.crashPods(p)()
		c.await(progressDeadline, func() bool { return read(c.world, &p.readyAt) != 0 })
		pause(c.ctx, d.upTo(3*time.Second))
	}
	pause(c.ctx, ceilingPatience+placementTime)
}

// loseMachine stops a node within a minute of the start of its keys, so that the death counts against them. One death must
// delay no key.
func (c *controller) loseMachine(e Event, d dice) {
	pods := c.failHealthChecks(Event{For: placementTime}, d)
	c.setHealth(true, pods...)
	c.awaitAllKeys(ceilingPatience + placementTime)
	pause(c.ctx, d.upTo(30*time.Second))
	defer c.expect(keysWork, failoverTime+c.Election)()
	defer c.expectCeiling()()
	c.loseNode(e, d, pods[0])
}
