package simulation

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock"
)

// happen plays one event from its beginning to its end. Events overlap, but only one at a time stops or freezes a pod.
func (w *fleet) happen(e Event) {
	d := newDice(e.Seed, "event")
	f, pods := w.begin(e.Kind, "", ""), w.running(d)
	defer w.finish(f, 0)
	some := pods[:min(len(pods), 1+d.IntN(len(pods)/2+1))]
	switch e.Kind {
	case scale:
		w.scaleTo(d, 1+d.IntN(maxInstances))
	case scaleToZero:
		w.scaleTo(d, 0)
		pause(w.ctx, pick(d, 0, e.For))
		w.scaleTo(d, 1+d.IntN(maxInstances))
	case rollingUpdate:
		w.rollOut(d, pods)
	case earlyShutdown:
		for !w.over() {
			w.replaceLastVoter(d)
		}
	case badList:
		t := &listTrouble{pods: pick(d, nil, some), how: pick(d, listFails, listEmpty, listHangs, listJumps, listPinned), at: w.now() - d.upTo(maxAnswerAge)}
		w.note(func() { f.Note, f.Pods = fmt.Sprint(t.how, " at ", namesOf(t.pods)), namesOf(t.pods) })
		defer w.spoilList(t)()
		pause(w.ctx, e.For)
	case crashSome:
		w.crash(e, d, w.take(pods, 1+d.IntN(2)))
	case crashVoters:
		voters := w.voters(pods)
		w.crash(e, d, w.take(voters, pick(d, len(voters)/2+1, len(voters))))
	case strandHolder:
		w.strandHolder(e, d)
	case crashAll:
		w.crash(e, d, w.take(pods, len(pods)))
	case sameDirectory, unlistedGap, otherDirectory, olderCopy, reboot:
		w.restartPods(e, d, pods)
	case lostWrites:
		w.loseWrites(e, d, pods)
	case growThenCut:
		w.growThenCut(d)
	case crashLoop:
		w.fallIll(e.Kind, pods, func(p *pod) { w.keepCrashing(d, p) })
	case lastingDiskFailure:
		w.fallIll(e.Kind, pods, w.keepDiskFailing)
	case lastingFreeze:
		w.freezeBesideNewcomer(d, pods)
	case slowDisks:
		w.joinBesideSlowDisks(e, d, pods)
	case faultInInvitation:
		w.interruptInvitation(e, d, pods)
	case cutInClaim, shutdownInClaim:
		w.interruptClaim(e, d)
	case faultAfterChange:
		w.killAfterChange(d, pods)
	case lateRecord:
		w.startBeforeRecord(d)
	case restartBehindCut:
		w.restartBehindCut(d)
	case composeRestart:
		w.restartAsInCompose(d, pods)
	case totalOutage:
		w.cutAllOff(d, pods)
	case changedAddress:
		w.changeAddresses(d, pods)
	case newCredentials:
		w.changeCredentials(d, pods)
	case wrongSecret:
		w.deployWrongSecret(d, pods)
	case wrongList:
		w.misleadPods(e, d, pick(d, some, some, pods))
	case forcedDelete:
		w.deleteByForce(d, pods)
	case deletedNode:
		w.deleteNode(e, d, pods)
	case secondDeployment:
		w.swapAddresses(e, d)
	case skewedClock:
		w.skewClock(e, d)
	case failingDisk:
		w.failDisks(e, d, pick(d, some, some, pods))
	case cut:
		w.cutOff(d, some, e.For)
	case freeze:
		inParallel(d, w.take(some, len(some)), func(d dice, p *pod) { w.freezePod(d, p, e.For) })
	}
	if len(w.running(d)) == 0 { // overlapping events may have removed all between them
		w.add(d, 1)
	}
}

func namesOf(pods []*pod) (names []string) {
	for _, p := range pods {
		names = append(names, p.name)
	}
	return names
}

func (w *fleet) scaleTo(d dice, size int) {
	pods := w.running(d)
	w.add(d, max(size-len(pods), 0))
	w.retire(d, w.take(pods, len(pods)-size))
}

// retire shuts pods down, all at once or within two seconds.
func (w *fleet) retire(d dice, pods []*pod) {
	spread := pick(d, time.Microsecond, 2*time.Second)
	inParallel(d, pods, func(d dice, p *pod) {
		pause(w.ctx, d.upTo(spread))
		w.stopInstance(d, p, byShutdown)
		w.unlist(d, p)
	})
}

// rollOut replaces pods, a few at a time, and stops each batch once its replacements are ready. It gives up if they are not.
func (w *fleet) rollOut(d dice, old []*pod) {
	for batch := range slices.Chunk(old, pick(d, 1, 2, 3, maxInstances)) {
		if w.over() || !w.awaitReady(w.add(d, len(batch))) {
			return
		}
		w.retire(d, w.take(batch, len(batch)))
	}
}

func (w *fleet) awaitReady(pods []*pod) bool {
	w.awaitListing(pods)
	ctx, cancel := context.WithTimeout(w.ctx, 2*maxAnswerAge)
	defer cancel()
	return !slices.ContainsFunc(pods, func(p *pod) bool {
		l := read(w.world, &p.life)
		return l == nil || l.node.Ready(ctx) != nil
	})
}

// crash kills the processes of pods at once. Each restarts at its address, is replaced, or is only unlisted.
func (w *fleet) crash(e Event, d dice, pods []*pod) {
	const (
		restarts = iota
		restartsEmpty
		movesDirectory
		isReplaced
		isDeleted
		fates
	)
	inParallel(d, pods, func(d dice, p *pod) { w.stopInstance(d, p, byCrash) })
	common, mixed, delay := d.IntN(fates), d.chance(.4), pick(d, time.Millisecond, 2*time.Second, e.For)
	inParallel(d, pods, func(d dice, p *pod) {
		fate := common
		if mixed {
			fate = d.IntN(fates)
		}
		pause(w.ctx, d.upTo(delay))
		switch fate {
		case restartsEmpty:
			p.dir += "+"
			fallthrough
		case restarts:
			w.startInstance(p)
			w.giveBack(p)
		case movesDirectory:
			w.unlist(d, p)
			pause(w.ctx, pick(d, 0, e.For)) // the others may have founded a cluster by then
			next := w.schedule(d)
			next.dir = p.dir
			w.startInstance(next)
			w.giveBack(next)
		case isReplaced:
			w.unlist(d, p)
			w.add(d, 1)
		case isDeleted:
			w.unlist(d, p)
		}
	})
}

// voters returns those of the pods that host a voter.
func (w *fleet) voters(pods []*pod) []*pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *pod) bool {
		l := read(w.world, &p.life)
		return l == nil || l.node.Status().Client
	})
}

// strandHolder restarts all voters on empty directories, and cuts a holder with a long TTL off once it has accepted
// the next cluster. No replica remembers its lock, and none can tell it that its session is over.
func (w *fleet) strandHolder(e Event, d dice) {
	w.scaleTo(d, quorumlock.MaxVoters+2)
	pods := w.running(d)
	w.awaitReady(pods)
	w.await(provenAge, func() bool { return len(w.voters(pods)) == quorumlock.MaxVoters }) // so the others host no replica
	voters := w.voters(pods)
	others := w.take(without(pods, voters...), 2)
	for _, p := range others {
		defer w.giveBack(p)
	}
	if len(others) < 2 || others[0].life == nil || others[1].life == nil {
		return
	}
	name := fmt.Sprint("stranded-", e.At)
	for _, p := range others { // the first holds, and the second waits
		k := w.newLongWorker(p.life, d.fork())
		w.busy.Go(func() {
			for end := w.now() + k.ttl; w.now() < end && pause(k.life.ctx, w.Election/8); {
				k.lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: end - w.now() + 1}, end-w.now())
			}
		})
		pause(w.ctx, w.Election)
	}
	w.restartEmpty(d, w.take(voters, len(voters)))
	for end := w.now() + maxAnswerAge; w.now() < end && len(others[0].life.node.Status().Voters) != 1; {
		pause(w.ctx, w.Election/4)
	}
	pause(w.ctx, d.upTo(w.TTL/2))
	w.cutOff(d, others[:1], 2*w.TTL)
}

// restartEmpty crashes pods, and restarts them on empty directories.
func (w *fleet) restartEmpty(d dice, lost []*pod) {
	inParallel(d, lost, func(d dice, p *pod) { w.stopInstance(d, p, byCrash) })
	inParallel(d, lost, func(_ dice, p *pod) {
		p.dir += "+"
		w.startInstance(p)
		w.giveBack(p)
	})
}

// skewClock sets one wall clock wrong, mostly the next founder's, and crashes enough instances for a founding.
func (w *fleet) skewClock(e Event, d dice) {
	w.scaleTo(d, 3+d.IntN(2))
	for end := w.now() + 2*maxAnswerAge; w.healthProblem() != "" && w.now() < end; {
		pause(w.ctx, w.Election)
	}
	pause(w.ctx, 2*w.Election) // the leader compares the clocks
	pods := w.running(d)
	if len(pods) < 3 || w.healthProblem() != "" {
		return
	}
	lowest := slices.MinFunc(pods, func(a, b *pod) int { return cmp.Compare(a.address, b.address) })
	skewed := pick(d, lowest, lowest, pods[0])
	clock := skewed.clock
	clock.SetWall(pick(d, time.Hour, -time.Hour, time.Minute, -time.Minute))
	defer clock.SetWall(0)
	if l, planned := read(w.world, &skewed.life), clock.Now(); l != nil {
		ctx, cancel := context.WithTimeout(w.ctx, w.Election)
		defer cancel()
		if won, _ := l.node.ClaimTime(ctx, "skewed", planned); won && time.Until(planned) > w.TTL {
			w.surprise("%s has claimed a run %v early", l.Name, time.Until(planned))
		}
	}
	pause(w.ctx, d.upTo(w.TTL))
	w.restartEmpty(d, w.take(pods, pick(d, len(pods)-1, len(pods))))
	pause(w.ctx, 2*w.TTL+e.For)
}

// failDisks makes the disks of pods fail for a while, or removes their directories.
func (w *fleet) failDisks(e Event, d dice, pods []*pod) {
	err := pick[error](d, syscall.ENOSPC, syscall.EIO, nil)
	for _, p := range w.take(pods, len(pods)) {
		if p.disk.Fail(err); err == nil {
			_ = os.RemoveAll(p.dir) // the replica may be adding files
		}
		defer w.giveBack(p)
		defer p.disk.Repair()
	}
	pause(w.ctx, e.For)
}

// cutOff partitions some pods from the others, mostly in both directions, and mostly from later pods too.
func (w *fleet) cutOff(d dice, side []*pod, span time.Duration) {
	f := w.begin(cut, "", fmt.Sprint(namesOf(side)))
	defer w.finish(f, 0)
	others := pick(d, nil, read(w.world, &w.spare), read(w.world, &w.spare))
	others = slices.Clone(others)
	for _, p := range without(read(w.world, &w.pods), side...) {
		others = append(others, p.host)
	}
	sever := pick(d, w.net.Partition, w.net.Partition, w.net.Partition, w.net.Cut)
	for _, p := range side {
		for _, other := range others {
			defer sever(p.host, other)()
		}
	}
	pause(w.ctx, span)
}

func (w *fleet) freezePod(d dice, p *pod, span time.Duration) {
	defer w.finish(w.begin(freeze, "", p.name), 0)
	p.clock.Freeze()
	p.host.Freeze(true)
	pause(w.ctx, span)
	p.clock.Thaw()
	pause(w.ctx, d.upTo(5*time.Millisecond)) // it acts before it hears what became of the others
	p.host.Freeze(false)
	w.giveBack(p)
}
