package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// The goals of a Deployment, which docs/PERFORMANCE.md gives for users.
const (
	quickRestart = 2 * time.Second  // a standby that restarts within it causes no pause
	shortGap     = 7 * time.Second  // an only pod that restarts within it keeps its cluster
	resumeTime   = 3 * time.Second  // from the restart of a pod until the locks that needed it are back
	handoverTime = time.Second      // of the singleton, when its pod shuts down
	failoverTime = 10 * time.Second // of the singleton, when its node dies
	electionTime = 5 * time.Second  // for which the loss of a minority of the voters may delay a call

	foundingTime = 150*time.Second + stopTime // after a lost majority, while the list keeps changing
)

// playDeployment plays the events one after the other. Each begins and ends with a complete rollout.
func (w *fleet) playDeployment() {
	c, nodes := &controller{fleet: w, replicas: w.Replicas}, maxPods+1
	if w.has(threeNodes) {
		nodes = 3
	}
	for i := range nodes {
		c.nodes = append(c.nodes, &kubeNode{name: fmt.Sprint("node", i+1)})
	}
	if w.has(twoCaches) {
		w.spoilList(&listTrouble{how: listCached})
	}
	defer c.note(func() { c.isOver = true })
	if w.has(fixedTenants) {
		endCeiling := c.expectCeiling()
		c.install()
		c.awaitBalance()
		endCeiling()
	} else {
		c.install()
	}
	for _, e := range w.Events {
		if !read(w.world, &c.isOver) {
			c.happen(e)
			c.awaitBalance()
		}
	}
}

// install rolls out the first good version.
func (c *controller) install() {
	defer c.finish(c.begin(scale, "", "the first pods"), 0)
	d := newDice(c.Seed, "controller")
	first := &version{behavior: works}
	if c.has(lacksLibrary) {
		first.behavior = lacksLibrary
	} else if c.has(wrongImage) {
		first.behavior = neverStarts
	}
	c.apply(first)
	c.busy.Go(func() {
		for pause(c.ctx, syncPeriod) && !read(c.world, &c.isOver) {
			c.step(d)
		}
	})
	if first.behavior != works {
		pause(c.ctx, time.Minute)
		c.apply(&version{behavior: works})
	}
	c.awaitRollout()
}

func (c *controller) happen(e Event) {
	d := newDice(e.Seed, "event")
	if !c.await(progressDeadline, c.isSettled) {
		c.surprise("the Deployment does not settle before %q: %s", e.Kind, c.healthProblem())
		return
	}
	pause(c.ctx, electionTime+d.upTo(runPeriod)) // votes and slots may still be moving
	c.logf("event: %s for %v", e.Kind, e.For)
	defer c.finish(c.begin(e.Kind, "", ""), 0)
	switch e.Kind {
	case scale, rollingUpdate:
		defer c.expect(singletonRuns, handoverTime)()
		defer c.expect(runsAreClaimed, electionTime)()
		if e.Kind == scale {
			c.note(func() { c.replicas = 1 + d.IntN(maxPods) })
		} else {
			c.apply(&version{behavior: works})
		}
	case withoutShutdown:
		c.updateWithoutShutdown()
	case crashes, crashesTogether, hangs, neverStarts:
		c.deployBadVersion(e, d)
	case standbyRestarts:
		c.restart(c.standby(d), e.For)
	case singletonRestarts:
		c.restart(c.singleton(), e.For)
	case standbyNodeDies:
		c.loseNode(e, d, cmp.Or(c.crowdedStandby(), c.standby(d)))
	case singletonNodeDies:
		c.loseNode(e, d, c.singleton())
	case changingList:
		c.loseMajority(d)
	case nodeDiesInUpdate:
		c.loseNodeInUpdate(e, d)
	case voterCrashLoop:
		c.crashVoterRepeatedly(d)
	case crashesInTurn:
		c.crashInTurn(d)
	case majorityRestarts:
		c.restartMajority(d)
	case restartWithJoin:
		c.restartAllWithJoin(d)
	case founderCrashLoop:
		c.crashFounderRepeatedly(d)
	case deadlyKey:
		c.listDeadlyKey(e, d)
	case podBreaks, brokenPodJoins:
		c.breakPod(e, d)
	case keysFailEverywhere:
		c.failKeysEverywhere(e, d)
	case podsRecoverInTurn:
		c.recoverInTurn(e, d)
	case onePodRecovers:
		c.recoverOnePod(e, d)
	case machineDies:
		c.loseMachine(e, d)
	case podsRestartInTurn:
		c.restartInTurn(d)
	}
	c.awaitRollout()
}

// isSettled reports whether the singleton runs, no pod is a newcomer, and no dead process may still wait for a lock.
func (c *controller) isSettled() bool {
	lives := c.living(kindInstance)
	return c.now() > read(c.world, &c.killedAt)+c.TTL && c.singleton() != nil && c.countProven(lives) == len(lives) && c.healthProblem() == ""
}

// expect records a goal that applies until end is called.
func (c *controller) expect(what goalKind, limit time.Duration, pods ...*kubePod) (end func()) {
	var plain []*pod
	for _, p := range pods {
		plain = append(plain, p.pod)
	}
	return c.expectOf(plain, what, limit)
}

// expectWhile is expect for a goal that also ends once all the pods are told to stop.
func (c *controller) expectWhile(pods []*kubePod, what goalKind, limit time.Duration) (end func()) {
	end = c.expect(what, limit)
	c.background.Go(func() {
		defer end()
		c.await(never, func() bool {
			return !slices.ContainsFunc(pods, func(p *kubePod) bool {
				deletedAt := read(c.world, &p.deletedAt)
				return deletedAt == 0 || c.now() < deletedAt+preStopSleep-c.Election
			})
		})
	})
	return end
}

func isGood(p *kubePod) bool { return p.life != nil && p.deletedAt == 0 && p.version.behavior == works }

// singleton returns the pod that runs the singleton, or nil.
func (c *controller) singleton() *kubePod {
	return cmp.Or(c.podsThat(func(p *kubePod) bool { return p.life != nil && p.life == c.leading })...)
}

// standby returns a good pod that does not run the singleton, mostly a voter, or nil.
func (c *controller) standby(d dice) *kubePod {
	pods := c.podsThat(func(p *kubePod) bool { return isGood(p) && p.life != c.leading })
	d.fork().Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
	if voters, others := split(pods, c.votes); d.chance(.7) {
		pods = append(voters, others...)
	}
	return cmp.Or(pods...)
}

// crowdedStandby returns a standby on the node with the most voters, or nil if no node has several.
func (c *controller) crowdedStandby() (found *kubePod) {
	voters, _ := split(c.podsThat(isGood), c.votes)
	most := 1
	for _, p := range voters {
		if beside, _ := split(voters, func(other *kubePod) bool { return other.node == p.node }); len(beside) > most && p != c.singleton() {
			found, most = p, len(beside)
		}
	}
	return found
}

func (c *controller) votes(p *kubePod) bool { return len(c.voters([]*pod{p.pod})) > 0 }

// needs reports whether most voters are down without these running pods. Half of an even number is no excuse.
func (c *controller) needs(pods ...*kubePod) bool {
	s := read(c.world, &pods[0].life).node.Status()
	others := c.podsThat(func(p *kubePod) bool { return p.life != nil && !slices.Contains(pods, p) })
	return 2*countVoters(s.Voters, func(address string) bool {
		return slices.ContainsFunc(others, func(p *kubePod) bool { return p.address == address })
	}) < len(s.Voters)
}

// updateWithoutShutdown replaces pods that hand nothing over. The cluster must outlast that if they end one at a time.
func (c *controller) updateWithoutShutdown() {
	pods := read(c.world, &c.replicas)
	if (pods == 2 || pods == 3) && c.MinReady > 0 && !c.has(fullSurge) {
		defer c.expect(runsAreClaimed, electionTime)()
	}
	c.note(func() { c.template.lacksShutdown = true })
	c.apply(&version{behavior: works})
	c.awaitRollout()
}

// deployBadVersion rolls out a version that fails, and undoes that. If its pods become available in between, the
// controller deletes good ones, which no lock service can prevent.
func (c *controller) deployBadVersion(e Event, d dice) {
	good, old := read(c.world, &c.template), c.podsThat(isGood)
	age := c.now() - read(c.world, &old[0].started)
	lifetime := time.Second + d.upTo(min(age/2, pick(d, 3*time.Second, 8*time.Second, 45*time.Second))) // it is never proven
	endStrict := c.expect(strictLocksAreKept, 0, old...)
	defer endStrict()
	endSingleton := c.expectWhile([]*kubePod{c.singleton()}, singletonRuns, 0)
	defer endSingleton()
	endRuns := c.expectWhile(old, runsAreClaimed, max(electionTime, quickRestart+resumeTime))
	defer endRuns()
	endFast := c.expect(fastLocksAreKept, 0, old...)
	defer endFast()
	c.apply(&version{behavior: e.Kind, lifetime: lifetime})
	c.background.Go(func() {
		if c.awaitBadQuorum(old) {
			c.logf("the bad version has replaced so many pods that the quorum needs it")
			endStrict()
			endFast()
			endSingleton()
			endRuns()
		}
	})
	before := d.upTo(e.For)
	pause(c.ctx, before)
	if p := c.standby(d); p != nil && c.has(secondFault) {
		endFast()                         // its slots end with it
		if len(c.podsThat(isGood)) == 1 { // the controller has deleted its witnesses, and the bad pods may be silent
			endRuns()
		}
		defer c.finish(c.begin(standbyRestarts, "", p.name), 0)
		killed, votes := read(c.world, &p.life), c.votes(p)
		c.note(func() { p.killFor = d.upTo(quickRestart) })
		c.background.Go(func() {
			if votes && c.isDeletedWhileDown(p, killed) { // it neither returns nor hands over, and the bad pods may be down too
				c.logf("%s is deleted before its restart", p.name)
				endStrict()
				endSingleton()
				endRuns()
			}
		})
	}
	pause(c.ctx, e.For-before)
	c.logf("undo")
	c.apply(good)
	c.awaitRollout()
}

// awaitBadQuorum reports whether the pods of a bad version get half of the votes after they have replaced all but one or
// two of the old pods. That is the price of keeping the number of voters in an update.
func (c *controller) awaitBadQuorum(old []*kubePod) bool {
	for version := read(c.world, &c.template); pause(c.ctx, syncPeriod); {
		bad := c.podsThat(func(p *kubePod) bool { return p.version == version })
		if len(bad) == 0 && read(c.world, &c.template) != version {
			break
		}
		remaining := c.podsThat(func(p *kubePod) bool { return slices.Contains(old, p) && p.deletedAt == 0 })
		if len(remaining) >= min(len(old), 3) {
			continue
		}
		isBad := func(address string) bool {
			return slices.ContainsFunc(bad, func(p *kubePod) bool { return p.address == address })
		}
		needsBadPods := func(voters map[uint64]string) bool {
			return len(voters) > 0 && 2*countVoters(voters, isBad) >= len(voters)
		}
		for _, l := range c.living(kindInstance) {
			s := l.node.Status()
			// A leader cannot announce the removal that has cost its quorum, but its health has the voters in its log.
			inLog := make(map[uint64]string)
			for _, r := range s.Health.Replicas {
				inLog[r.ID] = r.Address
			}
			if needsBadPods(s.Voters) || needsBadPods(inLog) {
				return true
			}
		}
	}
	return false
}

// isDeletedWhileDown waits until a pod whose process is being killed restarts or is deleted.
func (c *controller) isDeletedWhileDown(p *kubePod, killed *life) bool {
	for pause(c.ctx, syncPeriod) {
		switch l := read(c.world, &p.life); {
		case l == nil && read(c.world, &p.deletedAt) != 0:
			return true
		case l != nil && l != killed:
			return false
		}
	}
	return false
}

// restart kills the process of a pod, which restarts after gap.
func (c *controller) restart(p *kubePod, gap time.Duration) {
	if p == nil {
		return
	}
	gap = gap.Truncate(syncPeriod) + syncPeriod
	pods, isNeeded := c.podsThat(isGood), c.needs(p)
	limit, delay := gap+resumeTime, electionTime
	if isNeeded {
		delay = limit
	}
	if !isNeeded || gap <= quickRestart {
		defer c.expect(strictLocksAreKept, 0, pods...)()
		if p != c.singleton() {
			limit = 0
		}
	}
	if len(pods) == 1 && gap >= shortGap && !c.needsNoWitness(p) { // nothing proves that no cluster was founded meanwhile
		limit += c.TTL + 2*c.Election
	} else {
		defer c.expect(runsAreClaimed, delay)()
	}
	defer c.expect(singletonRuns, limit)()
	c.note(func() { p.killFor = gap })
	pause(c.ctx, max(gap+resumeTime, c.TTL+c.Election))
}

// loseNode stops the node of a pod. In the end it reboots, or its pods are deleted by force.
func (c *controller) loseNode(e Event, d dice, p *kubePod) {
	if p == nil {
		return
	}
	all := c.podsThat(isGood)
	lost, others := split(all, func(other *kubePod) bool { return other.node == p.node })
	isOutage, limit := c.needs(lost...) && !canSpread(all), time.Duration(0)
	if slices.Contains(lost, c.singleton()) {
		limit = failoverTime
	}
	expectService := func(limit time.Duration, during func()) {
		if !isOutage {
			defer c.expect(singletonRuns, limit)()
			defer c.expect(runsAreClaimed, electionTime)()
			defer c.expect(strictLocksAreKept, 0, others...)()
		}
		during()
	}
	expectService(limit, func() {
		c.note(func() { p.node.diedAt = c.now() })
		pause(c.ctx, e.For)
	})
	if !isOutage && c.has(secondFault) {
		victim, gap := pick(d, others...), d.upTo(pick(d, quickRestart, quickRestart, 2*c.TTL))
		// Without a witness, nothing proves that the silent pod has founded no cluster in the gap.
		if isOutage = len(c.witnessesOf(victim, gap)) == 0 && !c.needsNoWitness(victim); isOutage {
			c.note(func() { victim.killFor = gap + syncPeriod })
			pause(c.ctx, gap+c.TTL)
		} else {
			c.restart(victim, gap)
		}
	}
	expectService(0, func() {
		isForced := d.chance(.5)
		c.note(func() {
			for _, p := range lost {
				p.isForced, p.readyAt = isForced, 0
			}
			p.node.diedAt, p.node.boots = 0, p.node.boots+1
		})
		c.awaitRollout()
	})
}

// loseNodeInUpdate stops the node of one of the last old pods, if two other pods are ready and no other runs there.
func (c *controller) loseNodeInUpdate(e Event, d dice) {
	old := read(c.world, &c.template)
	remaining, _ := c.bounds() // that many pods leave together
	isOld := func(p *kubePod) bool { return p.version == old && p.life != nil }
	c.awaitNoRecentStart() // so that the new pods are newcomers for a whole minute
	c.apply(&version{behavior: works})
	c.await(progressDeadline, func() bool { return len(c.podsThat(isOld)) <= remaining })
	pause(c.ctx, d.upTo(preStopSleep))
	victim := cmp.Or(c.podsThat(isOld)...)
	if victim == nil || read(c.world, &c.replicas) < 3 {
		return
	}
	others := c.podsThat(func(p *kubePod) bool { return isGood(p) && p.readyAt != 0 && p != victim })
	beside := c.podsThat(func(p *kubePod) bool { return p.life != nil && p.node == victim.node && p != victim })
	if len(others) < 2 || len(beside) > 0 {
		return
	}
	defer c.expectService(others)()
	c.note(func() { victim.node.diedAt = c.now() })
	pause(c.ctx, e.For)
	c.note(func() {
		victim.isForced = true
		victim.node.diedAt = 0
		victim.node.boots++
	})
	c.awaitRollout()
}

// needsNoWitness reports whether StaysListed has certainly taken effect at a pod. A cache may have hidden it at first.
func (c *controller) needsNoWitness(p *kubePod) bool {
	var since moment
	c.note(func() { since = p.visibleSince() })
	return c.has(staysListed) && c.now()-since > 2*maxAnswerAge+electionTime
}

// witnessesOf returns the other pods that every answer has named for long enough before a gap that begins now.
func (c *controller) witnessesOf(victim *kubePod, gap time.Duration) []*kubePod {
	return c.podsThat(func(p *kubePod) bool {
		return isGood(p) && p != victim && c.now()-p.visibleSince() > maxAnswerAge+resumeTime+gap/7
	})
}

// canSpread reports whether the pods can host their voters with no majority on any node.
func canSpread(pods []*kubePod) bool {
	voters, placed, onNode := votersFor(len(pods)), 0, make(map[*kubeNode]int)
	for _, p := range pods {
		if onNode[p.node]++; onNode[p.node] <= voters/2 {
			placed++
		}
	}
	return placed >= voters
}

// loseMajority removes most voters, and then adds a pod every 10 s behind two caches until locks are back.
func (c *controller) loseMajority(d dice) {
	defer c.spoilList(&listTrouble{how: listCached})()
	defer c.listPromptly()() // the replacements may be the only pods
	defer c.expect(singletonRuns, foundingTime)()
	voters, _ := split(c.podsThat(isGood), c.votes)
	c.note(func() {
		for _, p := range voters[:len(voters)/2+1] {
			p.isForced = true
		}
	})
	size := read(c.world, &c.replicas)
	for end := c.now() + foundingTime; pause(c.ctx, 10*time.Second) && c.now() < end && c.singleton() == nil; {
		c.note(func() { c.replicas++ })
	}
	c.note(func() { c.replicas = size })
}
