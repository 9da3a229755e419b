package simulation

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

var byOperator = quorumlock.Audit{By: "operator", Reason: "simulation"}

// observe looks at one name after the other, until ctx ends.
func (w *world) observe(ctx context.Context) {
	d := newDice(w.Seed, "observer")
	pause(w.ctx, w.WarmUp)
	for i := 0; pause(ctx, d.upTo(3*w.Election/time.Duration(len(w.Names)))); i++ {
		if l := w.anyLiving(d, kindReplica, kindClient); l != nil {
			w.background.Go(func() { w.look(l, w.Names[i%len(w.Names)]) })
		}
	}
}

// look records who holds a name and who waits for it.
func (w *world) look(l *life, name string) (info quorumlock.LockInfo) {
	ctx, cancel := context.WithTimeout(w.ctx, w.Election)
	defer cancel()
	look, shown := &Look{Name: name, From: w.now()}, w.expectShown(l, name)
	info, err := l.node.Describe(ctx, name)
	w.recordCall(l, APICall{Method: "Describe", Name: name, From: look.From}, err)
	if err != nil {
		return quorumlock.LockInfo{}
	}
	shown(info)
	look.To, look.Delayed = w.now(), !info.DelayedUntil.IsZero()
	for _, h := range info.Holders {
		if !h.Released { // else only MinHold keeps it
			look.Holders = append(look.Holders, Seen{Owner: h.Owner, Tag: h.Value})
		}
	}
	for _, x := range info.Waiters {
		look.Waiters = append(look.Waiters, Seen{x.Owner, x.Value, x.Session.String()})
	}
	w.note(func() { w.history.Looks = append(w.history.Looks, look) })
	return info
}

// force forces a holder out, by its token or with its session.
func (w *world) force(d dice) {
	l := w.anyLiving(d, kindReplica)
	if l == nil {
		return
	}
	info := w.look(l, pick(d, w.Names...))
	if len(info.Holders) == 0 {
		return
	}
	h := pick(d, info.Holders...)
	f := &Force{Name: info.Name, Owner: h.Owner, From: w.now()}
	if d.chance(.75) {
		f.Token = h.Token
	}
	w.note(func() { w.history.Forces = append(w.history.Forces, f) })
	ctx, cancel := context.WithTimeout(w.ctx, w.TTL)
	defer cancel()
	var err error
	if f.Token != 0 {
		err = l.node.Admin().ForceRelease(ctx, f.Name, f.Token, byOperator)
	} else {
		err = l.node.Admin().ForceClose(ctx, h.Session, byOperator)
	}
	w.note(func() { f.To, f.Confirmed = w.now(), err == nil })
}

// operate resizes a counted lock, asks holders to yield, or has all replicas claim the same tick. Sometimes it raises the tokens.
func (w *world) operate(d dice) {
	ctx, cancel := context.WithTimeout(w.ctx, w.TTL)
	defer cancel()
	name, limit, tick := pick(d, w.Names...), 1+d.IntN(poolLimit+1), int64(w.now()/w.TTL)+1
	if l := w.anyLiving(d, kindReplica); l != nil && d.chance(.5) {
		_ = l.node.Admin().Resize(ctx, name, limit)
	} else if l != nil {
		_ = l.node.Admin().RequestYield(ctx, name, byOperator)
	}
	var all sync.WaitGroup
	for _, l := range w.living(kindReplica) {
		after := d.upTo(time.Millisecond)
		all.Go(func() {
			pause(ctx, after)
			if mine, _ := l.node.ClaimTick(ctx, "job", tick); mine {
				w.note(func() { w.history.Ticks = append(w.history.Ticks, Tick{Cluster: l.replica.cluster.number, Tick: tick}) })
			}
		})
	}
	all.Wait()
	if l := w.anyLiving(d, kindReplica); l != nil && d.chance(.3) {
		w.raiseTokens(ctx, l, d)
	}
}

// raiseTokens raises the tokens. If that succeeds, the floor must have reached the clock, and a later grant must pass it.
func (w *world) raiseTokens(ctx context.Context, l *life, d dice) {
	if w.beginsBelow(9) && !proc.IsClosed(w.upgraded) { // those releases could not raise tokens
		return
	}
	foreign := session.TokenAt(time.Now())
	floor, err := l.node.Admin().RaiseTokens(ctx, byOperator)
	if err != nil {
		return
	}
	if floor <= foreign && !w.has(wallJump) {
		w.surprise("%s raised the tokens to %d, but another cluster may have granted %d before", l.Name, floor, foreign)
	}
	name := fmt.Sprint("raised/", floor) // a new name has no readers whose token the grant could share
	w.newWorker(l, d).lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: w.Election}, time.Millisecond)
	var token fencing.Token
	w.note(func() {
		if i := slices.IndexFunc(w.history.Claims, func(c *Claim) bool { return c.Name == name }); i >= 0 {
			token = w.history.Claims[i].Token
		}
	})
	if !token.IsZero() && token <= floor {
		w.surprise("%s raised the tokens to %d, and was then granted %d", l.Name, floor, token)
	}
}

// probe has every caller take a free name of each tier, and then a replica take each name that was in use.
func (w *world) probe() {
	terms := Terms{Mode: quorumlock.ModeExclusive, Wait: 4*w.TTL + 2*time.Second, Probe: true}
	d := newDice(w.Seed, "probes")
	for _, l := range w.living(kindReplica, kindClient, kindIdentity, kindNumbered) { // one without numbers gets no new lock
		for _, name := range []string{w.Names[0], w.Names[len(w.Names)-1]} {
			free := sameSlot(name, "probe")
			pause(w.ctx, d.upTo(time.Millisecond))
			if l.hosted == nil {
				w.newWorker(l, d).lock([]string{free}, terms, time.Millisecond)
			} else if now := read(w, &l.process.life); now != nil {
				now.hosted.lock(d, free, terms, time.Millisecond)
			}
		}
	}
	for _, l := range w.living(kindUnnumbered) { // a late copy of an Acquire may have left it a lock
		l.hosted.close(d)
	}
	if l := w.anyLiving(d, kindReplica); l != nil {
		for _, name := range w.Names {
			w.newWorker(l, d).lock([]string{name}, terms, time.Millisecond)
		}
	}
}

// expectNothingLeft checks that all replicas have the same state, and that no client has a request under way. A replica that owns
// a slot has a hold of its own.
func (w *world) expectNothingLeft() {
	left := ""
	for range 20 {
		pause(w.ctx, w.Election/3) // a renewal may be under way
		if left = w.leftOver(); left == "" {
			return
		}
	}
	w.surprise("at the end, %s", left)
}

func (w *world) leftOver() string {
	var first []probe.State
	for _, l := range w.living(kindReplica, kindClient, kindIdentity) {
		in := probe.Look(l.node)
		switch {
		case !in.Idle && l.node.Stats().SlotsOwned == 0:
			return l.Name + " has claims or requests"
		case l.Kind != kindReplica:
		case first == nil:
			first = in.Groups
		case !slices.Equal(first, in.Groups):
			return "the state of " + l.Name + " differs"
		}
	}
	return ""
}

// sameSlot returns another name of the same tier, and for a fast one in the same slot.
func sameSlot(name, suffix string) string {
	for i := 0; ; i++ {
		if other := fmt.Sprint(name, "/", suffix, "-", i); shard.SlotOf(other) == shard.SlotOf(name) {
			return other
		}
	}
}
