package simulation

import (
	"os"
	"slices"
	"time"
)

// These events restart processes at their addresses, on directories whose replicas may be out of date.

// restartPods crashes some voters, all of them or all pods, and restarts them after what the event's kind describes.
func (w *fleet) restartPods(e Event, d dice, pods []*pod) {
	voters := w.voters(pods)
	lost := w.take(pick(d, voters, voters, pods), pick(d, 1, len(voters)/2+1, len(pods), len(pods)))
	each := func(do func(dice, *pod)) { inParallel(d, lost, do) }
	crash := func(d dice, p *pod) { w.stopInstance(d, p, byCrash) }
	gap := pick(d, d.upTo(2*time.Second), d.upTo(w.TTL), w.TTL+d.upTo(w.TTL), 2*w.TTL+e.For)
	switch e.Kind {
	case sameDirectory:
		each(crash)
		pause(w.ctx, gap)
	case unlistedGap:
		each(crash)
		duringGrace := 4*w.Election + d.upTo(3*w.Election) // of a cluster that the others found at once
		defer w.unlistFor(d, lost, e.waitForDropped()+pick(d, gap, duringGrace))()
	case otherDirectory:
		each(func(d dice, p *pod) {
			crash(d, p)
			own := p.dir
			p.netNamespace++ // it is another container
			p.dir += "-" + e.At.String()
			w.startInstance(p)
			pause(w.ctx, gap)
			crash(d, p)
			p.netNamespace++
			p.dir = own
		})
	case olderCopy:
		each(func(d dice, p *pod) {
			saved := p.dir + "-" + e.At.String()
			_ = os.CopyFS(saved, os.DirFS(p.dir)) // the replica may be removing files, as during any backup
			pause(w.ctx, gap)
			crash(d, p)
			_ = os.RemoveAll(p.dir)
			_ = os.Rename(saved, p.dir) // there is none if the directory was missing
		})
	case reboot:
		each(crash)
		each(w.losePower)
		defer w.unlistFor(d, pick(d, nil, lost), gap)()
		each(func(d dice, p *pod) { // by the new boot's clock, hardly any time may have passed
			p.bootID, p.bootedAt = p.bootID+"+", p.bootedAt+pick(d, w.atLeast(gap), gap+time.Minute)
		})
	}
	spread := pick(d, time.Millisecond, 2*time.Second)
	each(func(d dice, p *pod) {
		pause(w.ctx, d.upTo(spread))
		w.startInstance(p)
		w.giveBack(p)
	})
}

// unlistFor takes dead pods out of the list for a while, in which the others, or substitutes, may found a cluster. Once
// the pods run again, afterwards may cut them off, while the others get answers that still lack them.
func (w *fleet) unlistFor(d dice, dead []*pod, gap time.Duration) (afterwards func()) {
	w.note(func() { w.setPods(without(w.pods, dead...)) })
	for _, p := range dead { // as in Compose, or when the kubelet recreates a sandbox
		p.netNamespace++
	}
	var substitutes []*pod
	if len(w.running(d)) == 0 || d.chance(.2) {
		substitutes = w.add(d, 1+d.IntN(2))
	}
	pause(w.ctx, gap)
	if d.chance(.5) { // they leave no trace of their cluster
		w.retire(d, w.take(substitutes, len(substitutes)))
	}
	stale := &listTrouble{pods: w.running(d), how: listPinned, at: w.now() - 1}
	w.note(func() {
		for _, p := range dead { // a new sandbox is listed as late as the first
			p.publishedAt, p.listingDue = 0, 0
		}
		w.setPods(slices.Concat(w.pods, dead))
	})
	return func() {
		if len(dead) > 0 && d.chance(.6) {
			pause(w.ctx, pick(d, 0, d.upTo(3*time.Second), 3*time.Second))
			defer w.spoilList(stale)()
			w.cutOff(d, dead, maxAnswerAge+d.upTo(w.TTL))
		}
	}
}
