package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock"
)

// slotsJob measures what the fast tier costs five replicas in a process each while nothing is asked of it, what a held
// lock costs its owner, and how long callers wait when an owner shuts down.
const slotsJob = "slots"

const (
	// wantFast is the number of fast locks that the goal speaks of.
	wantFast = 1_000_000

	slotsAtRest = "all slots owned, at rest"
	ownerLeaves = "the owner of the fast tier shuts down"
	// leavingRate is how many locks a second each of the others takes meanwhile.
	leavingRate = 500
)

func (b *bench) slots(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	c, err := b.startCluster(ctx, slotsJob, nil)
	if err == nil {
		defer c.end()
		for _, step := range []func(*bench, context.Context, *cluster) error{(*bench).restOfSlots, (*bench).fastShare, (*bench).ownersLeave} {
			err = errors.Join(err, step(b, ctx, c))
		}
	}
	if err != nil {
		b.miss(slotsJob, quorumlockName, err)
	}
}

// restOfSlots compares replicas with an open session each while nobody uses the tier, and while each has a few locks in every slot.
func (b *bench) restOfSlots(ctx context.Context, c *cluster) error {
	spent := func(locks int) (float64, error) {
		_, err1 := c.askAll(ctx, func(id uint64) order {
			return order{Do: "hold", Name: fmt.Sprint(quorumlock.FastPrefix, id, "/"), Locks: locks}
		})
		sum, err2 := c.sum(ctx, order{Do: "burden", Warm: b.plan.idle / 4, For: b.plan.idle})
		_, err3 := c.askAll(ctx, func(uint64) order { return order{Do: "free"} })
		return reading(sum, "cpu_percent") / replicas, errors.Join(err1, err2, err3)
	}
	if err := c.settle(ctx); err != nil {
		return err
	}
	without, err1 := spent(0)
	with, err2 := spent(64)
	err := errors.Join(err1, err2)
	b.note(row{Job: slotsJob, System: quorumlockName, Where: slotsAtRest, Values: map[string]float64{
		"cpu_percent": with, "cpu_percent_without": without, "cpu_percent_more": with - without}}, err)
	return nil
}

// fastShare measures what a held lock costs the process that owns its slot, and the one that holds it.
func (b *bench) fastShare(ctx context.Context, c *cluster) error {
	weigh := func(uint64) order { return order{Do: "weigh"} }
	owner, err := c.victim(ctx, ownerDies)
	if err != nil {
		return err
	}
	holder := owner%replicas + 1
	empty, err1 := c.askAll(ctx, weigh)
	_, err2 := c.child[holder].ask(ctx, order{Do: "hold", Name: quorumlock.FastPrefix, Locks: b.plan.fast})
	full, err3 := c.askAll(ctx, weigh)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	perLock := func(id uint64) float64 { return growth(empty[id], full[id], "heap_bytes") / float64(b.plan.fast) }
	b.note(row{Job: slotsJob, System: quorumlockName, Locks: b.plan.fast, Where: "at their owner", Values: map[string]float64{
		"bytes_per_lock": perLock(owner), "bytes_at_holder": perLock(holder)}}, nil)
	_, err = c.child[holder].ask(ctx, order{Do: "free"})
	return err
}

// ownersLeave shuts one owner after the other down, and measures the longest time for which an acquire of the others waits.
func (b *bench) ownersLeave(ctx context.Context, c *cluster) error {
	for range b.plan.rounds {
		leaving, err := c.victim(ctx, ownerDies)
		if err != nil {
			return err
		}
		others := &cluster{child: maps.Clone(c.child)}
		delete(others.child, leaving)
		ended := make(chan error, 1)
		go func() {
			wait(ctx, b.plan.leave/2)
			_, err := c.child[leaving].ask(ctx, order{Do: "leave"})
			ended <- err
		}()
		got, err := others.askAll(ctx, func(id uint64) order {
			return order{Do: "call", ID: id, Rate: 2 * leavingRate, Fast: 1, For: b.plan.leave}
		})
		if err = errors.Join(err, <-ended); err != nil {
			return err
		}
		values := make(map[string]float64)
		for _, of := range got {
			values["longest_ms"] = max(values["longest_ms"], reading(of, "longest_ms"))
			values["errors"] += of["errors"]
		}
		b.note(row{Job: slotsJob, System: quorumlockName, Where: ownerLeaves, Values: values}, nil)
		_, reap := c.kill(leaving)
		reap()
		if err := c.restart(ctx, leaving); err != nil {
			return err
		}
	}
	return nil
}

func (m *member) leave(ctx context.Context, _ order, _ map[string]float64) error {
	return m.node.Shutdown(ctx)
}

// call offers a load of the fast tier, and tells how long the slowest acquire took.
func (m *member) call(ctx context.Context, o order, values map[string]float64) error {
	f := runOffer(ctx, []locker{nodeLocker{m.node}}, o)
	if len(f.fast) > 0 {
		values["longest_ms"] = ms(slices.Max(f.fast))
	}
	values["errors"] = float64(f.errors)
	return ctx.Err()
}

func (rs *rows) slotFigures() (fs []figure) {
	for _, r := range rs.of(slotsJob) {
		var ofLocks *goal
		if r.Locks >= wantFast {
			ofLocks = most(150)
		}
		fs = rs.plain(fs, "slots_cpu_percent", "more processor time of a replica at rest, with "+slotsAtRest, "% of a core", r.key(), "cpu_percent_more", most(0.1))
		fs = rs.plain(fs, "fast_bytes_per_lock", "memory at the owner per held fast lock"+r.ofLocks(), "bytes", r.key(), "bytes_per_lock", ofLocks)
		fs = rs.plain(fs, "slots_longest_ms", "longest acquire of the fast tier while an owner shuts down", "ms", r.key(), "longest_ms", most(100))
	}
	return fs
}
