package simulation

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// misleadPods has the list drop running pods. They may be cut off or frozen for a part of that time, and replaced.
func (w *fleet) misleadPods(e Event, d dice, side []*pod) {
	t := &listTrouble{how: pick(d, listSplits, listSplits, listDrops, listDrops, listOnlySelf, listSamples), side: side}
	defer w.finish(w.begin(wrongList, "", fmt.Sprint(t.how, " ", namesOf(side))), 0)
	defer w.spoilList(t)()
	if d.chance(.2) {
		defer w.spoilList(&listTrouble{how: listFails, pods: side})()
	}
	switch span := e.For + e.waitForDropped() + pick(d, 0, maxAnswerAge); d.IntN(3) {
	case 0:
		w.cutOff(d, side, span)
	case 1:
		inParallel(d, w.take(side, len(side)), func(d dice, p *pod) { w.freezePod(d, p, span) })
	}
	pause(w.ctx, pick(d, 0, 25*time.Second, e.For))
}

// deleteByForce delists and replaces pods that are frozen or cut off, and then lets them reach their successors.
func (w *fleet) deleteByForce(d dice, pods []*pod) {
	defer w.spoilList(&listTrouble{how: listDrops, side: pods})()
	span, replacements := d.upTo(2*maxAnswerAge), d.fork()
	w.busy.Go(func() {
		pause(w.ctx, w.Election)
		w.add(replacements, 1+replacements.IntN(3))
	})
	if d.chance(.5) {
		w.cutOff(d, pods, span)
	} else {
		inParallel(d, w.take(pods, len(pods)), func(d dice, p *pod) { w.freezePod(d, p, span) })
	}
	pause(w.ctx, successorNoticeTime+w.TTL)
}

// falsify returns what p gets in place of a correct answer.
func (t listTrouble) falsify(d dice, p *pod, correct []string) []string {
	return slices.DeleteFunc(slices.Clone(correct), func(address string) bool {
		isOfSide := slices.ContainsFunc(t.side, func(other *pod) bool { return other.address == address })
		switch t.how {
		case listSplits:
			return isOfSide != slices.Contains(t.side, p)
		case listDrops:
			return isOfSide
		case listOnlySelf:
			return address != p.address
		case listSamples:
			return d.chance(.3)
		}
		return false
	})
}

// operate follows the manual for instances with Join: while none can lock, it runs one without Join, whose list is
// correct.
func (w *fleet) operate(ctx context.Context) {
	d := newDice(w.Seed, "operator")
	for pause(ctx, 3*w.Election) {
		lives := w.living(kindInstance)
		if len(lives) == 0 || slices.ContainsFunc(lives, func(l *life) bool { return serves(l.node.Status()) }) {
			continue
		}
		founder := w.schedule(d)
		founder.mayFound, founder.isOperators = true, true
		founder.listingDelay = 0
		w.startInstance(founder)
		for w.healthProblem() != "" || len(w.living(kindInstance)) == 1 {
			if !pause(ctx, w.Election) {
				return
			}
		}
		f := w.begin(scale, "", "the operator's instance")
		w.retire(d, []*pod{founder})
		w.finish(f, 0)
	}
}

// swapAddresses starts a second deployment. Each deployment then replaces a pod with one at the address of the other's,
// which stays listed there for a while.
func (w *fleet) swapAddresses(e Event, d dice) {
	plan := *w.Plan
	plan.Features = slices.DeleteFunc(slices.Clone(plan.Features), func(f feature) bool { return f == join })
	ctx, cancel := context.WithCancel(w.ctx)
	other := newFleet(ctx, &History{Plan: &plan, Start: w.history.Start}, filepath.Join(w.dir, fmt.Sprint("other-", e.At)), w.net)
	defer func() {
		other.closeAll(cancel)
		for _, v := range check(other.history) {
			w.surprise("in the second deployment: %v", v)
		}
	}()
	theirs := other.add(d, 2)
	other.awaitReady(theirs)
	ours := w.take(w.running(d), 1)
	if len(ours) == 0 {
		return
	}
	w.stopInstance(d, ours[0], pick(d, byShutdown, byCrash))
	other.stopInstance(d, theirs[0], byShutdown)
	ourNext, theirNext := w.scheduleOn(d, theirs[0].host), other.scheduleOn(d, ours[0].host)
	inParallel(d, []*pod{ourNext, theirNext}, func(d dice, p *pod) {
		pause(w.ctx, d.upTo(4*time.Second))
		map[*pod]*fleet{ourNext: w, theirNext: other}[p].startInstance(p)
	})
	w.giveBack(ourNext)
	w.expectApart(other, e.For)
	w.note(func() { w.setPods(without(w.pods, ours[0])) })
	other.note(func() { other.setPods(without(other.pods, theirs[0])) })
	w.expectApart(other, w.TTL)
}

// expectApart watches for some time that no instance shares a cluster with one of the other deployment.
func (w *fleet) expectApart(other *fleet, span time.Duration) {
	for end := w.now() + span; w.now() < end && pause(w.ctx, w.Election); {
		for _, theirs := range other.living(kindInstance) {
			id := theirs.node.Status().ClusterID
			if id != "" && slices.ContainsFunc(w.living(kindInstance), func(ours *life) bool { return ours.node.Status().ClusterID == id }) {
				w.surprise("%s of the second deployment shares a cluster with the first", theirs.Name)
			}
		}
	}
}
