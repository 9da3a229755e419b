package simulation

import (
	"syscall"
	"time"
)

// In these events one pod stays ill for minutes. It excuses no lasting outage of the others, and no false health.
const (
	crashLoop          feature = "crash loop" // while the others reboot or are replaced
	lastingDiskFailure feature = "lasting disk failure"
	lastingFreeze      feature = "lasting freeze" // beside a newcomer
)

var illnesses = []feature{crashLoop, lastingDiskFailure, lastingFreeze}

// illnessTime leaves time for a newcomer to be proven, and then for the health to be judged.
const illnessTime = provenAge + falseHealthTime + 30*time.Second

// fallIll takes one of the pods, if any is free, and marks it as ill while play runs.
func (w *fleet) fallIll(kind feature, pods []*pod, play func(*pod)) {
	for _, p := range w.take(pods, 1) {
		f := w.begin(kind, "", p.name)
		w.note(func() { p.isIll = true })
		play(p)
		w.note(func() { p.isIll = false })
		w.finish(f, 0)
		w.giveBack(p)
	}
}

// keepCrashing kills a pod soon after each start, and restarts it with the kubelet's backoff. During one backoff, the
// machines of other pods fail.
func (w *fleet) keepCrashing(d dice, sick *pod) {
	lifetime, backoff := 18*time.Second+d.upTo(10*time.Second), minBackoff
	before := d.IntN(4)
	for crash := range before + 3 {
		w.stopInstance(d, sick, byCrash)
		if crash == before {
			w.loseMachines(d, without(w.running(d), sick))
			pause(w.ctx, d.upTo(pick(d, minBackoff, minBackoff, 4*minBackoff))) // the rest of the backoff
		} else {
			pause(w.ctx, backoff)
		}
		backoff = min(2*backoff, 4*minBackoff) // a longer one would only add idle time
		w.startInstance(sick)
		pause(w.ctx, lifetime)
	}
	w.stopInstance(d, sick, byCrash)
	pause(w.ctx, backoff)
	w.startInstance(sick)
}

// loseMachines reboots the machines of one or all of the pods, or replaces those pods.
func (w *fleet) loseMachines(d dice, pods []*pod) {
	lost := w.take(pods, pick(d, 1, len(pods), len(pods), len(pods)))
	kind, gap := pick(d, reboot, crashSome), d.upTo(maxAnswerAge)
	defer w.finish(w.begin(kind, "", "beside a crash loop"), 0)
	inParallel(d, lost, func(d dice, p *pod) {
		w.endProcess(p, byCrash)
		pause(w.ctx, gap)
		if kind != reboot {
			w.unlist(d, p)
			w.add(d, 1)
			return
		}
		w.losePower(d, p)
		p.bootID += "+"
		p.bootedAt += w.atLeast(gap)
		w.startInstance(p)
		w.giveBack(p)
	})
}

func (w *fleet) keepDiskFailing(p *pod) {
	p.disk.Fail(syscall.EIO)
	pause(w.ctx, illnessTime)
	p.disk.Repair()
}

// freezeBesideNewcomer replaces one pod, and then freezes one of the older ones.
func (w *fleet) freezeBesideNewcomer(d dice, pods []*pod) {
	f := w.begin(rollingUpdate, "", pods[0].name)
	w.rollOut(d, pods[:1])
	w.finish(f, 0)
	w.fallIll(lastingFreeze, pods[1:], func(p *pod) {
		p.clock.Freeze()
		p.host.Freeze(true)
		w.note(func() { p.isFrozen = true })
		pause(w.ctx, illnessTime)
		w.note(func() { p.isFrozen = false })
		p.clock.Thaw()
		p.host.Freeze(false)
	})
}
