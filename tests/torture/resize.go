package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
)

// surplus is how many replicas a resize takes off the list.
const surplus = 2

// A rollout is one half of a resize: a rolling restart with a new list, and a change of the number of processes.
type rollout struct {
	listFirst bool     // else the processes are stopped or started first
	restarts  []uint64 // the workers that stay, in the order of their restarts
	wiped     []uint64 // those of them that lose their disks
}

func (r rollout) String() string {
	first := "processes"
	if r.listFirst {
		first = "list"
	}
	return fmt.Sprintf("%s first, restarts of %v, wiping %v", first, r.restarts, r.wiped)
}

// peers returns the addresses that a replica is given as Options.Peers at its next start, by worker.
func (d *director) peers() map[uint64]string {
	peers := maps.Clone(d.members)
	for _, id := range d.unlisted {
		delete(peers, id)
	}
	return peers
}

// resize shortens the list from five addresses to three, and lengthens it again.
func (d *director) resize() (string, func(context.Context) error, error) {
	ids := d.victims(replicas, replicas)
	leaving, staying := ids[:surplus], ids[surplus:]
	down, up := d.drawRollout(staying), d.drawRollout(staying)
	if !down.listFirst {
		down.wiped = nil // three of five voters run, so a lost disk would end the quorum
	}
	return fmt.Sprintf("%v leave: %v; they return: %v", leaving, down, up), func(ctx context.Context) error {
		if err := d.shrink(ctx, leaving, down); err != nil {
			return err
		}
		return d.grow(ctx, leaving, up)
	}, nil
}

func (d *director) drawRollout(ids []uint64) rollout {
	r := rollout{listFirst: d.rng.IntN(2) == 0}
	for _, i := range d.rng.Perm(len(ids)) {
		r.restarts = append(r.restarts, ids[i])
		if d.rng.IntN(3) == 0 {
			r.wiped = append(r.wiped, ids[i])
		}
	}
	return r
}

// shrink takes workers off the list and stops them. The others must become the only voters, and go on locking.
func (d *director) shrink(ctx context.Context, leaving []uint64, r rollout) error {
	d.unlisted = leaving
	steps := []func() error{func() error { return d.loseDisks(leaving...) }, func() error { return d.roll(ctx, r) }}
	if r.listFirst {
		slices.Reverse(steps)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	if err := d.awaitWhole(ctx); err != nil {
		return err
	}
	shrunk := d.now()
	d.result("resize").notes["shrank to three voters"]++
	return d.awaitHealing(ctx, "not all running workers were granted a lock with three voters", func() bool { return d.granted(shrunk) == workers-surplus })
}

// grow lists all workers again, and starts those that had left on empty directories. All must become voters.
func (d *director) grow(ctx context.Context, returning []uint64, r rollout) error {
	d.unlisted = nil
	// The newcomers cannot be ready before a member lists them, so the wait for them comes after the restarts.
	meanwhile := func() error { return d.roll(ctx, r) }
	if r.listFirst {
		if err := meanwhile(); err != nil {
			return err
		}
		meanwhile = nil
	}
	if err := d.heal(ctx, returning, meanwhile); err != nil {
		return err
	}
	d.result("resize").notes["grew to five voters"]++
	return nil
}

// roll restarts one worker after the other with the present list. Like a rolling update, it waits only for readiness.
func (d *director) roll(ctx context.Context, r rollout) error {
	for _, id := range r.restarts {
		if err := d.restart(ctx, id, slices.Contains(r.wiped, id)); err != nil {
			return err
		}
	}
	return nil
}

func (d *director) restart(ctx context.Context, id uint64, wiped bool) error {
	if wiped {
		if err := d.loseDisks(id); err != nil {
			return err
		}
		return d.replace(ctx, []uint64{id}, nil)
	}
	if err := d.end(id); err != nil {
		return err
	}
	if err := d.start(id); err != nil {
		return err
	}
	return d.awaitHealing(ctx, fmt.Sprintf("worker %d was not ready with its new list", id), func() bool { return d.standingOf(id).Ready })
}
