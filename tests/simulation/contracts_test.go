package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// Events that make calls which no worker makes, and check their results at once.
const (
	observeLeader feature = "observe leader"
	nestedDo      feature = "nested Do"
	outageClaim   feature = "claim in an outage"
)

// addContracts adds these events to some plans. It has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addContracts(d dice) {
	if p.has(upgrade) || p.has(recreate) || p.has(restore) || p.has(illReplicas) {
		return
	}
	add := func(kind feature, possible bool, at moment) {
		if d.chance(.25) && possible {
			p.Features = append(p.Features, kind)
			p.Events = append(p.Events, Event{kind, p.WarmUp + at, 2 * p.TTL, d.Uint64()})
		}
	}
	add(observeLeader, p.has(strictTier), 0)
	add(nestedDo, !p.has(quotas), d.upTo(4*p.TTL))
	add(outageClaim, p.has(clients) || p.has(identities), d.upTo(4*p.TTL))
}

func (w *world) checkContract(e Event, d dice) {
	switch e.Kind {
	case observeLeader:
		var all sync.WaitGroup
		if l := w.anyLiving(d, kindReplica); l != nil {
			for _, name := range slices.DeleteFunc(slices.Clone(w.Names), isFast) {
				all.Go(func() { w.observeLeader(l, name) })
			}
		}
		all.Wait()
	case nestedDo:
		w.withOne(d, func(p *process) { w.nestDo(e, d, p) }, kindReplica, kindClient, kindIdentity)
	case outageClaim:
		w.withOne(d, func(p *process) { w.claimInOutage(e, d, p) }, kindClient, kindIdentity)
	}
}

// observeLeader checks that a leader whom Observe shows both before and well after a call of LeaderOf is the one that it returns.
func (w *world) observeLeader(l *life, name string) {
	var observing sync.WaitGroup
	defer observing.Wait()
	ctx, cancel := context.WithTimeout(w.ctx, w.Span-w.now())
	defer cancel()
	var shown atomic.Uint64
	observing.Go(func() {
		for leader, err := range election.Observe(ctx, l.node, name) {
			if err != nil {
				shown.Store(0)
				return
			}
			shown.Store(uint64(leader.Token))
		}
	})
	for pause(ctx, w.Election/2) {
		before := fencing.Token(shown.Load())
		if before.IsZero() {
			continue
		}
		leader, err := election.LeaderOf(ctx, l.node, name)
		if err != nil && !errors.Is(err, election.ErrNoLeader) || leader.Token == before {
			continue
		}
		if pause(ctx, w.Election/4) && fencing.Token(shown.Load()) == before {
			w.surprise("%s observes token %s as the leader of %q, and LeaderOf returned %+v", l.Name, before, name, leader)
		}
	}
}

// nestDo suspends a process inside two locks, of which the outer one ends first.
func (w *world) nestDo(e Event, d dice, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	var suspended sync.WaitGroup
	defer suspended.Wait()
	ctx, cancel := context.WithTimeout(w.ctx, e.For)
	defer cancel()
	work := func(outer, inner context.Context) error {
		suspended.Go(func() { w.disturbMachine(Event{Kind: suspend, For: w.TTL / 2}, d, p) })
		for pause(ctx, w.Election/8) && inner.Err() == nil {
			if outer.Err() != nil && ctx.Err() == nil {
				w.surprise("%s: the inner Do goes on after %v", l.Name, context.Cause(outer))
			}
		}
		return inner.Err()
	}
	err := l.node.Do(ctx, "outer", func(outer context.Context, _ fencing.Token) error {
		between, cancel := context.WithCancel(outer)
		defer cancel()
		return l.node.Do(between, "inner", func(inner context.Context, _ fencing.Token) error { return work(outer, inner) })
	}, quorumlock.MaxHold(w.TTL/3))
	if errors.Is(err, quorumlock.ErrMaxHold) && !quorumlock.Retryable(err) && !endsNode(err) {
		w.surprise("%s: a lost Do is not retryable: %v", l.Name, err)
	}
}

// claimInOutage has a client claim one tick twice, and a replica once, while its links may be bad for so long that it is forgotten.
func (w *world) claimInOutage(e Event, d dice, p *process) {
	l, rival := read(w, &p.life), w.anyLiving(d, kindReplica)
	if l == nil || rival == nil {
		return
	}
	ctx, cancel := context.WithTimeout(w.ctx, 2*e.For)
	defer cancel()
	var claims sync.WaitGroup
	defer claims.Wait()
	var winners atomic.Int32
	for _, caller := range []*life{l, l, rival} {
		after := d.upTo(w.Election)
		claims.Go(func() {
			pause(ctx, after)
			won, err := caller.node.ClaimTick(ctx, fmt.Sprint("outage ", e.Seed), 1)
			if won && winners.Add(1) > 1 {
				w.surprise("%s is given a tick that another caller has", caller.Name)
			}
			if err != nil && !errors.Is(err, quorumlock.ErrNoQuorum) && !errors.Is(err, context.DeadlineExceeded) && !endsNode(err) {
				w.surprise("%s: %v", caller.Name, err)
			}
		})
	}
	w.disturbLinks(Event{Kind: badLink, For: e.For}, d, p)
}

func endsNode(err error) bool {
	return errors.Is(err, quorumlock.ErrClosed) || errors.Is(err, quorumlock.ErrRemoved) || errors.Is(err, quorumlock.ErrTakenOver)
}
