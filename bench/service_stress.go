package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// acquireDeadline is how long a caller waits for an acquire under overload.
const acquireDeadline = time.Second

// stress offers twice the highest sustained rate, and then has as many clients again connect under that rate.
func (b *bench) stress(ctx context.Context, s stage, sustained amount) error {
	after := b.recoveryTail(s, sustained)
	_, err := b.offered(ctx, s, trial{amount: amount{2 * sustained.rate, sustained.fast}, event: overloadedTwice,
		length: b.plan.offer, deadline: acquireDeadline, tail: after})
	if err != nil {
		return err
	}
	return b.connectAmid(ctx, s, trial{amount: sustained, event: moreConnect, length: b.plan.offer, tail: after})
}

// recoveryTail returns a tail of a load that was offered before. An acquire is normal up to twice the p99 of that offer.
func (b *bench) recoveryTail(s stage, a amount) tail {
	p99 := b.valueAt(s, a, "p99_ms")
	return tail{Rate: a.rate, For: b.plan.recovery, Normal: time.Duration(max(2*p99, wantP99) * float64(time.Millisecond))}
}

// valueAt returns a value of an earlier undisturbed offer, or 0 if there was none.
func (b *bench) valueAt(s stage, a amount, name string) float64 {
	before := s.row
	before.Where = a.during(undisturbed)
	value, _ := b.rows.value(before.key(), name)
	return value
}

// connectAmid has the plan's number of clients connect at once, from new processes, at the start of a trial.
func (b *bench) connectAmid(ctx context.Context, s stage, t trial) error {
	more, err := b.gather(ctx, s.servers, clientsName, "clients-more-", 0)
	if err != nil {
		return err
	}
	defer more.end()
	t.disturb = func(values map[string]float64) (time.Duration, error) {
		got, err := more.ask(ctx, order{Do: "connect", Members: s.servers.web, Callers: b.plan.clients})
		if err != nil {
			return 0, err
		}
		took := slices.Max(got.Times)
		values["connect_s"], values["connect_errors"] = took.Seconds(), got.Values["errors"]
		if t.tail.GiveUp { // the load is a burst of its own
			return max(took, t.length), nil
		}
		return took, nil
	}
	_, err = b.offered(ctx, s, t)
	return err
}

// serviceDeaths has all clients connect at once, and then kills one replica after another under a ninth of the mix.
func (b *bench) serviceDeaths(ctx context.Context, c *cluster) error {
	clients, err := b.gather(ctx, c, clientsName, "clients-deaths-", 0)
	if err != nil {
		return err
	}
	defer clients.end()
	s := stage{c, clients, row{System: quorumlockName, Callers: b.plan.clients}}
	if err := b.atOnce(ctx, s, allConnect, order{Do: "connect", Members: c.web}); err != nil {
		return err
	}
	s.row.Locks = min(b.plan.kept, b.plan.keptInDeaths)
	for _, o := range []order{{Do: "keep", Locks: s.row.Locks}, {Do: "first use", Callers: s.row.Callers}} {
		if _, err := clients.ask(ctx, o); err != nil {
			return err
		}
	}
	for _, event := range deathEvents {
		if event == ownerDies { // all clients must reconnect at once
			if err := b.warmUp(ctx, s); err != nil {
				return err
			}
		}
		if err := b.offerWhile(ctx, s, amount{max(slices.Min(b.plan.rates), b.plan.rate/9), fastShare}, event); err != nil {
			return fmt.Errorf("%s: %w", event, err)
		}
	}
	return nil
}

// offerWhile offers a load while a replica dies, and starts that again afterwards.
func (b *bench) offerWhile(ctx context.Context, s stage, a amount, event string) error {
	c := s.servers
	victim, err := c.victim(ctx, event)
	if err != nil {
		return err
	}
	_, err = b.offered(ctx, s, trial{amount: a, event: event, length: b.plan.death,
		disturb: func(values map[string]float64) (time.Duration, error) {
			wait(ctx, b.plan.death/12)
			_, reap := c.kill(victim)
			defer reap()
			if event == leaderDies {
				values["election_ms"] = ms(c.election(ctx, victim))
			}
			return 0, nil
		}})
	if err != nil {
		return err
	}
	return c.restart(ctx, victim)
}

// election returns how long it takes until another replica sees one lead that is not the victim.
func (c *cluster) election(ctx context.Context, victim uint64) time.Duration {
	began, witness := time.Now(), c.child[victim%replicas+1]
	for ctx.Err() == nil {
		wait(ctx, 5*poll)
		r, err := witness.ask(ctx, order{Do: "status"})
		if leader := uint64(r.Values["leader"]); err != nil || leader != 0 && leader != victim {
			break
		}
	}
	return time.Since(began)
}

// victim returns the replica that an event is about.
func (c *cluster) victim(ctx context.Context, event string) (uint64, error) {
	leader, candidates, err := c.roles(ctx)
	if err != nil || event == leaderDies {
		return leader, err
	}
	do, most := "status", "links"
	if event == ownerDies {
		do, most, candidates = "slots", "slots", append(candidates, leader)
	}
	got, err := c.askAll(ctx, func(uint64) order { return order{Do: do} })
	return slices.MaxFunc(candidates, func(a, b uint64) int { return cmp.Compare(got[a][most], got[b][most]) }), err
}
