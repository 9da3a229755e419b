package simulation

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// begin records that a fault begins. It disturbs one process, or with "" the whole cluster.
func (w *world) begin(k feature, process, note string) *Fault {
	f := &Fault{Kind: k, From: w.now(), To: never, Process: process, Slot: -1, Note: note}
	w.note(func() { w.history.Faults = append(w.history.Faults, f) })
	return f
}

// finish records that a fault ends, and for how much longer its effects last.
func (w *world) finish(f *Fault, aftermath time.Duration) {
	w.note(func() { f.To = w.now() + aftermath })
}

// happen plays one event from its beginning to its end.
func (w *world) happen(e Event) {
	d := newDice(e.Seed, "event")
	switch e.Kind {
	case freeze, suspend, wallJump:
		w.withOne(d, func(p *process) { w.disturbMachine(e, d, p) }, kindReplica, kindClient, kindIdentity)
	case starve:
		w.withOne(d, func(p *process) { w.starve(e, d, p) }, pick(d, []kind{kindReplica}, []kind{kindReplica, kindClient, kindIdentity})...)
	case throttle:
		w.withOne(d, func(p *process) { w.throttle(e, p) }, kindReplica)
	case stopReplica:
		w.withOne(d, func(p *process) {
			w.awaitHold(p, d)
			w.stopReplica(p, pick(d, byCrash, byClose, byShutdown))
			w.countReplicas()
			pause(w.ctx, e.For)
			w.startReplica(p)
			w.countReplicas()
		}, kindReplica)
	case illReplicas:
		for !w.over() {
			w.makeIll(d)
			w.platform.awaitRecovery()
			pause(w.ctx, w.TTL/2+d.upTo(w.TTL/2)) // callers that met the last two are not to meet two others at once
		}
	case shutdowns:
		for !w.over() {
			w.shutDownTogether(d)
			pause(w.ctx, d.upTo(pick(d, time.Millisecond, w.Election, 2*w.TTL)))
		}
	case longOutage:
		w.withOne(d, func(p *process) { w.idleThroughOutage(e, d, p) }, kindClient)
	case moveSlots:
		if from, to := w.anyLiving(d, kindReplica), w.anyLiving(d, kindReplica); from != to && from != nil && to != nil {
			ctx, cancel := context.WithTimeout(w.ctx, d.upTo(w.Election))
			defer cancel()
			f := w.begin(moveSlots, "", from.Name+" to "+to.Name)
			probe.MoveSlots(ctx, from.node, to.replicaID())
			w.finish(f, 0)
		}
	case recreate, restore:
		w.replaceCluster(e, d)
	case stopClient:
		w.withOne(d, func(p *process) {
			w.awaitHold(p, d)
			w.stopClient(p, d)
			pause(w.ctx, e.For)
			w.startClient(p, d)
		}, kindClient, kindIdentity)
	case takeOver:
		w.withOne(d, func(p *process) { w.takeOver(e, d, p) }, kindIdentity)
	case breakLink, badLink:
		w.withOne(d, func(p *process) { w.disturbLinks(e, d, p) }, kindClient, kindIdentity)
	case bursts:
		if l := w.anyLiving(d, kindReplica, kindClient); l != nil {
			w.burst(d, l, bursts, func() {})
		}
	case longerPath:
		w.withOne(d, func(p *process) { w.lengthenPath(d, p) }, kindClient)
	case earlyBreak:
		w.withOne(d, func(p *process) { w.breakEarly(d, p) }, kindClient)
	case fullLink:
		w.withOne(d, func(p *process) { w.fillLink(e, d, p) }, kindClient)
	case stopHosted:
		w.withOne(d, func(p *process) {
			w.awaitHold(p, d)
			var split sync.WaitGroup
			defer split.Wait()
			if w.has(apart) && d.chance(.7) { // the end of a session has to reach the owners of slots
				e := Event{Kind: apart, For: d.upTo(3 * w.Election), Seed: d.Uint64()}
				split.Go(func() { w.happen(e) })
				pause(w.ctx, d.upTo(w.Election/2))
			}
			w.stopHosted(p, d)
			pause(w.ctx, e.For)
			w.startHosted(p)
		}, kindNumbered, kindUnnumbered)
	case badRequests:
		w.disturbRequests(e, d)
	case force:
		w.force(d)
	case operate:
		w.operate(d)
	case observeLeader, nestedDo, outageClaim:
		w.checkContract(e, d)
	case hotLoop:
		for i := range 1 + d.IntN(3) {
			loop := d.fork()
			w.busy.Go(func() { w.hotLoop(loop, i) })
		}
	default:
		w.platform.happen(e, d)
	}
}

// withOne gives one process of these kinds to an event, once no other event has it.
func (w *world) withOne(d dice, do func(*process), kinds ...kind) {
	all := w.ofKind(kinds...)
	if len(all) == 0 {
		return
	}
	p := pick(d, all...)
	p.take()
	defer p.give()
	pause(w.ctx, d.upTo(pick(d, time.Microsecond, w.Election)))
	if slices.Contains(w.ofKind(kinds...), p) { // it may have been removed meanwhile
		do(p)
	}
}

// awaitHold mostly waits, for up to a TTL, until a process holds a lock: one that ends with nothing shows little.
func (w *world) awaitHold(p *process, d dice) {
	fast, delayed := w.has(fastTier) && d.chance(.6), w.has(lockDelays) && d.chance(.6)
	holds := func() (yes bool) {
		w.note(func() {
			yes = p.life == nil || slices.ContainsFunc(w.history.Claims, func(c *Claim) bool {
				return c.Life == p.life.Name && c.Granted != 0 && c.Outcome == "" && (c.fast() || !fast) && (c.LockDelay > 0 || !delayed)
			})
		})
		return yes
	}
	for end := w.now() + pick(d, 0, w.TTL, w.TTL, w.TTL); w.now() < end && !w.over() && !holds(); {
		pause(w.ctx, w.Election/16)
	}
}

func (w *world) disturbMachine(e Event, d dice, p *process) {
	l, c := read(w, &p.life), p.clock
	if l == nil {
		return
	}
	only := p.name
	if p.kind == kindReplica {
		only = ""
	}
	f := w.begin(e.Kind, only, p.name)
	switch e.Kind {
	case wallJump:
		c.SetWall(pick(d, -time.Hour, time.Hour))
	case suspend:
		c.Suspend()
		fallthrough
	case freeze:
		c.Freeze()
		w.holdBack(l, true)
		pause(w.ctx, e.For)
		c.Thaw()
		pause(w.ctx, d.upTo(5*time.Millisecond)) // it acts before it hears what became of the others
		w.holdBack(l, false)
	}
	w.finish(f, w.aftermath())
}

// holdBack stops or resumes all traffic of a replica or a client.
func (w *world) holdBack(l *life, yes bool) {
	if l.client != nil {
		l.client.way.SetPaused(yes)
		return
	}
	w.links.SetPaused(l.replica.address, yes)
	w.platform.freeze(l.process, yes)
}

// administer repeats a change of the members until it succeeds, through any replica but one.
func (w *world) administer(d dice, except *process, change func(context.Context, *life) error) {
	var err error
	for since := max(w.Span, w.now()); !w.calmForAMinute(since); pause(w.ctx, d.upTo(w.Election)) {
		if l := w.anyLiving(d, kindReplica); l != nil && l.process != except {
			ctx, cancel := context.WithTimeout(w.ctx, w.TTL+w.replaceTime())
			err = change(ctx, l)
			if cancel(); err == nil {
				return
			}
		}
	}
	w.surprise("a change of the members never succeeds: %v", err)
}

// calmFrom returns the end of the last disturbance so far.
func (w *world) calmFrom() (end moment) {
	w.note(func() {
		for _, s := range w.history.disturbances() {
			end = max(end, s.to)
		}
	})
	return end
}

// calmForAMinute reports whether the cluster has had a minute without a disturbance since some moment.
func (w *world) calmForAMinute(since moment) bool {
	before := w.now() - time.Minute
	return before > since && before > w.calmFrom()
}
