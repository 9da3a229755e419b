package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
)

// instanceFaults are the faults with -instances, in the order of the table. All keep the assumption about the list: it
// names an instance from before it starts until it has ended. No address is reused while answers are out of date.
var instanceFaults = []fault{
	{name: "kill", most: 2 * time.Second, begin: (*director).killInstances},
	{name: "replace", most: instanceTTL, begin: (*director).replaceInstances},
	{name: "shutdown", most: time.Millisecond, begin: (*director).shutDownSome},
	{name: "roll", most: time.Millisecond, begin: (*director).rollInstances},
	{name: "scale", most: time.Millisecond, begin: (*director).scale},
	{name: "stop", freezes: true, least: instanceTTL / 4, most: 2 * instanceTTL, begin: (*director).freezeSome},
	{name: "stop-majority", freezes: true, least: instanceTTL, most: 3 * instanceTTL, begin: (*director).freezeMajority},
	{name: "lose-majority", most: instanceTTL, begin: (*director).loseMajority},
	{name: "lose-all", most: time.Second, begin: (*director).loseAll},
	{name: "recreate", most: time.Millisecond, begin: (*director).recreate},
	listFault(listStale), listFault(listFlapping), listFault(listFailing), listFault(listEmpty),
}

// A mend ends a fault.
type mend = func(context.Context) error

// pick returns n of the workers.
func (d *director) pick(n int, ids []uint64) []uint64 {
	ids = slices.Clone(ids)
	d.rng.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return ids[:n]
}

// voters picks n voters. At least half of the time the leader is among them.
func (d *director) voters(n int) []uint64 {
	ids := d.pick(replicas, d.settledHosts)
	leader := d.standingOf(ids[0]).Voters[d.leader()]
	if i := slices.IndexFunc(ids, func(id uint64) bool { return d.members[id] == leader }); d.rng.IntN(2) == 0 && i >= 0 {
		ids[0], ids[i] = ids[i], ids[0]
	}
	return ids[:n]
}

// withOthers picks n voters, and up to two instances that do not vote.
func (d *director) withOthers(n int) []uint64 {
	rest := slices.DeleteFunc(d.running(), func(id uint64) bool { return slices.Contains(d.settledHosts, id) })
	return append(d.voters(n), d.pick(min(d.rng.IntN(3), len(rest)), rest)...)
}

func (d *director) minority() []uint64 { return d.withOthers(1 + d.rng.IntN(2)) }

func (d *director) majority() []uint64 { return d.withOthers(3 + d.rng.IntN(3)) }

// killAndRestart kills instances, which come back at their addresses, with their directories or without.
func (d *director) killAndRestart(ids []uint64) (string, mend, error) {
	what, errs := "with their directories", []error{d.end(ids...)}
	if d.rng.IntN(2) == 0 {
		what = "with empty directories"
		for _, id := range ids {
			errs = append(errs, os.RemoveAll(d.instanceDir(id)))
		}
	}
	return fmt.Sprintf("of %v (SIGKILL), which restart %s", ids, what), func(context.Context) error { return d.startAgain(ids...) }, errors.Join(errs...)
}

// killAndReplace kills instances for good. Half of the time they stay listed until their replacements start.
func (d *director) killAndReplace(ids []uint64) (string, mend, error) {
	what, err := "listed until they are replaced", d.end(ids...)
	if d.rng.IntN(2) == 0 && err == nil {
		what, err = "unlisted at once", d.unlist(ids...)
	}
	return fmt.Sprintf("of %v (SIGKILL), which are %s", ids, what), func(context.Context) error { return d.startNew(ids...) }, err
}

func (d *director) killInstances() (string, mend, error) { return d.killAndRestart(d.minority()) }

func (d *director) replaceInstances() (string, mend, error) { return d.killAndReplace(d.minority()) }

// lose kills instances, among which is a majority of the voters.
func (d *director) lose(ids []uint64) (string, mend, error) {
	d.mayFound = true
	if d.rng.IntN(2) == 0 {
		return d.killAndRestart(ids)
	}
	return d.killAndReplace(ids)
}

func (d *director) loseMajority() (string, mend, error) { return d.lose(d.majority()) }

func (d *director) loseAll() (string, mend, error) { return d.lose(d.running()) }

// replaceGracefully returns a function that shuts instances down and then starts new ones.
func (d *director) replaceGracefully(ids []uint64) mend {
	return func(ctx context.Context) error {
		if err := d.shutDown(ctx, ids...); err != nil {
			return err
		}
		return d.startNew(ids...)
	}
}

// shutDownSome may take all voters, if another instance stays.
func (d *director) shutDownSome() (string, mend, error) {
	ids := d.withOthers(1 + d.rng.IntN(replicas))
	ids = ids[:min(len(ids), d.instances-1)]
	return fmt.Sprintf("of %v, which are replaced", ids), d.replaceGracefully(ids), nil
}

func (d *director) recreate() (string, mend, error) {
	d.mayFound = true
	return "all shut down, and new ones start", d.replaceGracefully(d.running()), nil
}

// replaceVoter replaces one voter, by a kill or a shutdown.
func (d *director) replaceVoter() (string, mend, error) {
	ids := d.voters(1)
	if d.rng.IntN(2) == 0 {
		return d.killAndReplace(ids)
	}
	return fmt.Sprintf("of %v, which shuts down", ids), d.replaceGracefully(ids), nil
}

// rollInstances replaces all instances, in four to eight batches. The next batch waits only until the new ones are
// granted locks.
func (d *director) rollInstances() (string, mend, error) {
	ids, batch := d.pick(d.instances, d.running()), 1+d.instances/8+d.rng.IntN(max(1, d.instances/8))
	return fmt.Sprintf("all are replaced, %d at a time", batch), func(ctx context.Context) error {
		for some := range slices.Chunk(ids, batch) {
			if err := d.replaceGracefully(some)(ctx); err != nil {
				return err
			}
			if err := d.awaitGrants(ctx, some); err != nil {
				return err
			}
		}
		return nil
	}, nil
}

// scale shuts down all but a few instances at once, and starts as many again when the rest has settled.
func (d *director) scale() (string, mend, error) {
	left := 1 + d.rng.IntN(min(d.instances-1, replicas+2))
	ids := d.pick(d.instances-left, d.running())
	return fmt.Sprintf("to %d and back", left), func(ctx context.Context) error {
		if err := d.shutDown(ctx, ids...); err != nil {
			return err
		}
		if err := d.awaitGrants(ctx, d.running()); err != nil {
			return err
		}
		if err := d.awaitSettled(ctx); err != nil {
			return err
		}
		return d.startNew(ids...)
	}, nil
}

func (d *director) freezeSome() (string, mend, error) { return d.freeze(d.minority()) }

// freezeMajority must not lead to a new cluster, since the frozen voters stay listed.
func (d *director) freezeMajority() (string, mend, error) { return d.freeze(d.majority()) }

// listFault harms the answers of all instances, or of half of them. The cluster must go on. Then a minority or a
// majority of the voters is replaced, some time before the answers are right again.
func listFault(how listHarm) fault {
	return fault{name: string(how) + "-list", least: instanceTTL / 2, most: instanceTTL, begin: func(d *director) (string, mend, error) {
		d.list.Harm, d.list.Old = how, slices.Clone(d.list.Current)
		whom := "all"
		if d.rng.IntN(2) == 0 {
			whom, d.list.Harmed = "half", d.pick(d.instances/2, d.running())
		}
		ids := d.minority()
		if d.mayFound = d.rng.IntN(2) == 0; d.mayFound {
			ids = d.majority()
		}
		rest := d.span(instanceTTL, 3*instanceTTL)
		return fmt.Sprintf("for %s; then %v are killed and replaced", whom, ids), func(ctx context.Context) error {
			if err := d.awaitGrants(ctx, d.running()); err != nil {
				return err
			}
			if err := d.end(ids...); err != nil {
				return err
			}
			if err := d.startNew(ids...); err != nil {
				return err
			}
			d.pass(ctx, rest)
			d.list = listing{Current: d.list.Current}
			return d.publish()
		}, d.publish()
	}}
}
