package simulation

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// These faults are aimed at the few milliseconds of a change of members, which a random time would hardly meet.
const (
	faultInInvitation feature = "fault in an invitation"
	faultAfterChange  feature = "fault after a change of members"
)

// A step is a part of an invitation or of a requested run that the platform can see.
type step string

const (
	announcement step = "the leader has announced the address of a new replica"
	joinStart    step = "an invited replica starts"
)

// A trap waits for a step.
type trap struct {
	step   step
	sprung chan struct{}
}

func (w *fleet) onStep(s step) {
	if t := w.trap.Load(); t != nil && t.step == s && w.trap.CompareAndSwap(t, nil) {
		close(t.sprung)
		pause(w.ctx, time.Millisecond) // so that a fault can come before the next step
	}
}

// A watchedHost reports the announcements of a replica.
type watchedHost struct {
	raft.Host
	raft.ScheduledHost
	fleet *fleet
}

func (h watchedHost) AnnounceAddress(ctx context.Context, replica uint64, address string) error {
	defer h.fleet.onStep(announcement)
	return h.Host.AnnounceAddress(ctx, replica, address)
}

// awaitStep waits until any pod has taken a step, or for limit.
func (w *fleet) awaitStep(s step, limit time.Duration) (wasTaken bool) {
	t := &trap{step: s, sprung: make(chan struct{})}
	w.trap.Store(t)
	defer w.trap.Store(nil)
	select {
	case <-t.sprung:
		w.logf("%s", s)
		return true
	case <-time.After(limit):
		return false
	}
}

// dialFor returns the dialer of a pod, which obeys refuseDials.
func (w *fleet) dialFor(p *pod) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		if refused := w.refusedDials.Load(); refused != nil && (*refused)[dialPath{p, address}] {
			return nil, errors.New("no new connection")
		}
		return p.host.Dial(ctx, address)
	}
}

type dialPath struct {
	from *pod
	to   string
}

// refuseDials makes new connections between two groups of pods fail, as a full connection table does. Open ones go on.
func (w *fleet) refuseDials(these, those []*pod) (mend func()) {
	refused := make(map[dialPath]bool)
	for _, a := range these {
		for _, b := range those {
			refused[dialPath{a, b.address}] = true
			refused[dialPath{b, a.address}] = true
		}
	}
	w.refusedDials.Store(&refused)
	return func() { w.refusedDials.Store(nil) }
}

// forgettingTime is for how long replicas may go on dialing an address that is no member's, and reporting that.
const forgettingTime = 5 * time.Minute

// interruptInvitation adds a pod. While that is invited, the leader or another pod crashes or is cut off.
func (w *fleet) interruptInvitation(e Event, d dice, pods []*pod) {
	leader := w.leaderOf(pods)
	followers := without(pods, leader...)
	mend := func() {}
	if d.chance(.4) {
		mend = w.refuseDials(leader, followers)
	}
	invited := w.add(d, 1)
	var makingRoom sync.WaitGroup
	if voters := w.voters(followers); len(voters) == 4 { // only five instances host a replica
		own := d.fork()
		makingRoom.Go(func() { w.retire(own, w.take(voters, 1)) })
	}
	limit := invited[0].listingDelay + 2*maxAnswerAge
	w.awaitStep(pick(d, announcement, joinStart), limit)
	pause(w.ctx, d.upTo(pick(d, time.Microsecond, time.Microsecond, 20*time.Millisecond, 200*time.Millisecond)))
	if victims := pick(d, leader, leader, leader, invited, followers); d.chance(.7) {
		w.crash(e, d, w.take(victims, 1))
	} else {
		w.cutOff(d, victims[:min(len(victims), 1)], e.For)
	}
	mend()
	makingRoom.Wait()
	if w.has(singleEvent) {
		w.awaitHealth("after an interrupted invitation")
		w.expectForgotten(d)
	}
}

// expectForgotten replaces all pods, and requires that the new ones stop dialing the former ones.
func (w *fleet) expectForgotten(d dice) {
	w.rollOut(d, w.running(d))
	var dialer *life
	isForgotten := func() bool {
		lives := w.living(kindInstance)
		i := slices.IndexFunc(lives, func(l *life) bool { return len(l.node.Status().Unreachable) > 0 })
		if i >= 0 {
			dialer = lives[i]
		}
		return i < 0
	}
	pause(w.ctx, w.TTL) // for a dial to fail
	if !w.await(forgettingTime, isForgotten) {
		w.surprise("%s still dials %v", dialer.Name, dialer.node.Status().Unreachable)
	}
}

// killAfterChange shuts voters down. Just after the remaining pods have seen a change of the voters, they are killed, and
// restart at once.
func (w *fleet) killAfterChange(d dice, pods []*pod) {
	voters := w.voters(pods)
	leaving := w.take(slices.Concat(voters, without(pods, voters...)), pick(d, 1, len(pods)-1, len(pods)-1))
	staying := w.take(without(pods, leaving...), len(pods))
	var retiring sync.WaitGroup
	defer retiring.Wait()
	own := d.fork()
	retiring.Go(func() { w.retire(own, leaving) })

	isHandedOver := w.awaitChangeOfVoters(staying, leaving, d.chance(.7))
	pause(w.ctx, d.upTo(pick(d, 10*time.Millisecond, 100*time.Millisecond, time.Second)))
	restart := func() {
		inParallel(d, staying, func(d dice, p *pod) {
			w.stopInstance(d, p, byCrash)
			pause(w.ctx, d.upTo(quickRestart))
			w.startInstance(p)
			w.giveBack(p)
		})
		w.awaitReady(staying)
	}
	hasProof := w.has(staysListed) && !w.has(laggingLists) // a cache may have hidden the pods at first
	if w.has(singleEvent) && isHandedOver && hasProof {
		w.expectNoFounding("all voters had their logs", restart)
	} else {
		restart()
	}
}

// awaitChangeOfVoters waits until the first of the staying pods sees a change, or the last change if untilLast is set.
// It reports whether none of the leaving pods votes then.
func (w *fleet) awaitChangeOfVoters(staying, leaving []*pod, untilLast bool) (isHandedOver bool) {
	if len(staying) == 0 {
		return false
	}
	l := read(w.world, &staying[0].life)
	if l == nil {
		return false
	}
	isLeaving := func(address string) bool {
		return slices.ContainsFunc(leaving, func(p *pod) bool { return p.address == address })
	}
	before := l.node.Status().Voters
	for end := w.now() + w.TTL; w.now() < end && pause(w.ctx, 5*time.Millisecond); {
		s := l.node.Status()
		isHandedOver = len(s.Voters) > 0 && countVoters(s.Voters, isLeaving) == 0
		if isHandedOver || !untilLast && !maps.Equal(s.Voters, before) {
			break
		}
	}
	return isHandedOver
}
