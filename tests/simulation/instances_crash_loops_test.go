package simulation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// In these events, old pods of a Deployment crash repeatedly.

// expectService expects that the pods keep their strict locks, and that no call waits for more than an election.
func (c *controller) expectService(pods []*kubePod) (end func()) {
	endLocks, endRuns := c.expect(strictLocksAreKept, 0, pods...), c.expect(runsAreClaimed, electionTime)
	return func() {
		endLocks()
		endRuns()
	}
}

// crashPods kills the processes of pods, and returns a function that waits until the kubelets have restarted them.
func (c *controller) crashPods(pods ...*kubePod) (awaitRestart func()) {
	crashedAt := c.now()
	c.note(func() {
		for _, p := range pods {
			p.mustCrash = true
		}
	})
	isDown := func(p *kubePod) bool { return slices.Contains(pods, p) && (p.life == nil || p.started <= crashedAt) }
	return func() {
		for len(c.podsThat(isDown)) > 0 {
			pause(c.ctx, syncPeriod/10)
		}
	}
}

// crashVoterRepeatedly lets one voter crash four times. Of two pods, only its first crash may stop the other's locks.
func (c *controller) crashVoterRepeatedly(d dice) {
	c.awaitNoRecentStart()
	pods := c.podsThat(isGood)
	if len(pods) == 1 {
		return
	}
	voters, _ := split(pods, c.votes)
	sick := pick(d, voters...)
	for crash := range 4 {
		end := func() {}
		if crash > 0 || len(pods) > 2 {
			end = c.expectService(pods)
		}
		c.crashPods(sick)()
		if crash == 0 && len(pods) == 2 { // without a volume, that takes a new cluster
			c.awaitLock(sick, resumeTime+2*c.TTL)
			pause(c.ctx, resumeTime) // for the handover
		}
		pause(c.ctx, d.upTo(pick(d, time.Second, 5*time.Second, 30*time.Second)))
		end()
	}
}

// awaitNoRecentStart waits until earlier crashes no longer count against a pod, and every cache has all pods.
func (c *controller) awaitNoRecentStart() {
	isRecent := func(p *kubePod) bool { return c.now()-p.visibleSince() < provenAge+electionTime }
	c.await(progressDeadline, func() bool { return len(c.podsThat(isRecent)) == 0 })
}

// awaitLock requires that a running pod gets a free lock within limit.
func (c *controller) awaitLock(p *kubePod, limit time.Duration) {
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	for l := read(c.world, &p.life); ; {
		hold, err := l.node.Acquire(ctx, fmt.Sprint("free/", c.now()))
		if err == nil {
			_ = hold.Release(ctx) // it goes on in the background
			return
		}
		if !pause(ctx, syncPeriod) {
			c.surprise("%s has got no lock within %v: %v", l.Name, limit, err)
			return
		}
	}
}

// crashInTurn crashes up to five pods twice, each after the previous one is ready again.
func (c *controller) crashInTurn(d dice) {
	pods := c.podsThat(isGood)
	if len(pods) < 3 {
		return
	}
	defer c.expectService(pods)()
	voters, others := split(pods, c.votes)
	for _, p := range slices.Repeat(slices.Concat(voters, others)[:min(len(pods), 5)], 2) {
		c.crashPods(p)()
		c.await(progressDeadline, func() bool { return read(c.world, &p.readyAt) != 0 })
		pause(c.ctx, d.upTo(pick(d, time.Second, 10*time.Second)))
	}
}

// restartMajority stops one pod for a long time. All others then crash together, twice.
func (c *controller) restartMajority(d dice) {
	c.awaitNoRecentStart()
	pods := c.podsThat(isGood)
	dispensable, _ := split(pods, func(p *kubePod) bool { return !c.needs(p) })
	if len(dispensable) == 0 {
		return
	}
	down := pick(d, dispensable...)
	_, others := split(pods, func(p *kubePod) bool { return p == down })
	c.note(func() { down.killFor = 80 * time.Second })
	if d.chance(.5) { // as if its machine were dead
		pause(c.ctx, 2*syncPeriod)
		down.host.Crash()
	}
	pause(c.ctx, d.upTo(c.TTL))
	c.restartTogether(d, others)
}

// restartAllWithJoin restarts all pods with Join, and then replaces them by pods without it for the later events.
func (c *controller) restartAllWithJoin(d dice) {
	c.awaitNoRecentStart()
	pods := c.podsThat(isGood)
	c.note(func() {
		for _, p := range pods {
			p.mayFound = false
		}
	})
	c.restartTogether(d, pods)
	c.apply(&version{behavior: works})
}

// restartTogether crashes pods twice, so that no witness is left, and the second gap is long.
func (c *controller) restartTogether(d dice, pods []*kubePod) {
	c.expectNoFounding("most voters had their logs", func() {
		for range 2 {
			c.crashPods(pods...)()
			c.awaitLock(pick(d, pods...), resumeTime)
			pause(c.ctx, d.upTo(c.TTL))
		}
	})
}

// crashFounderRepeatedly loses the cluster. The pod with the lowest address then crashes within each grace period.
func (c *controller) crashFounderRepeatedly(d dice) {
	c.awaitNoRecentStart()
	pods := c.podsThat(isGood)
	if len(pods) == 1 {
		return
	}
	slices.SortFunc(pods, func(a, b *kubePod) int { return cmp.Compare(a.address, b.address) })
	sick := pods[0]
	c.crashPods(sick)() // the next restart has a backoff
	c.note(func() {
		sick.losesVolume = true
		for _, p := range pods[1:] {
			p.losesVolume = true
			p.killFor = time.Second
		}
	})
	c.crashPods(sick)()
	lifetime := 5*time.Second + d.upTo(5*time.Second)
	pause(c.ctx, lifetime)
	defer c.crashPods(sick)()
	c.awaitLock(pods[1], 2*c.TTL-lifetime)
}
