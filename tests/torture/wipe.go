package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// healLimit is how long an empty directory may take to get its vote. It allows for the wait
	// of an address that has used up its new ids, and for a loaded machine.
	healLimit = 2 * time.Minute
	// replacingTimeout is the election timeout with -replacements. An address gets one id in 30 of
	// them, so five addresses allow for a replacement every 1.2 s.
	replacingTimeout = 200 * time.Millisecond
)

// errUnhealed ends the faults, since the next could take the majority. The violation is already noted.
var errUnhealed = errors.New("the cluster has not healed")

// listed reports whether the replicas run with Options.Peers. A worker's number is then only its place.
func (o options) listed() bool { return o.instances == 0 && (o.wipe || o.replacements > 0) }

func (d *director) dataOf(id uint64) string { return filepath.Join(d.homes[id-1], "data") }

// hearStanding takes a replica's report about itself. The caller holds d.mu.
func (d *director) hearStanding(id uint64, s standing) {
	d.standings[id] = s
	if s.Replica == 0 {
		return
	}
	if place, ok := d.places[s.Replica]; ok && place != id {
		d.history.wrong("workers %d and %d both had replica id %d", place, id, s.Replica)
	}
	d.places[s.Replica] = id
}

// standingOf returns what a worker's present process has reported.
func (d *director) standingOf(id uint64) standing {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s := d.standings[id]; s.Life == d.crew[id].Life {
		return s
	}
	return standing{}
}

// whole reports whether all listed replicas are ready, and each knows exactly these as the voters.
func (d *director) whole() bool {
	peers, voters := d.peers(), make(map[uint64]string)
	for id, address := range peers {
		voters[d.standingOf(id).Replica] = address
	}
	for id := range peers {
		if s := d.standingOf(id); !s.Ready || !maps.Equal(s.Voters, voters) {
			return false
		}
	}
	return len(voters) == len(peers)
}

// awaitHealing waits for done. If that does not come, it notes the state of every replica as a violation.
func (d *director) awaitHealing(ctx context.Context, what string, done func() bool) error {
	if d.until(ctx, healLimit, done) || ctx.Err() != nil {
		return ctx.Err()
	}
	var states []string
	for id := uint64(1); id <= replicas; id++ {
		states = append(states, fmt.Sprintf("worker %d: %+v; %s", id, d.standingOf(id), d.crew[id].LastWords()))
	}
	d.history.wrong("%s within %v:\n%s", what, healLimit, strings.Join(states, "\n"))
	return errUnhealed
}

// loseDisks kills workers and empties their directories.
func (d *director) loseDisks(ids ...uint64) error {
	errs := []error{d.end(ids...)}
	for _, id := range ids {
		errs = append(errs, os.RemoveAll(d.dataOf(id)))
	}
	return errors.Join(errs...)
}

// replace starts workers on their empty directories, calls meanwhile if it is not nil, and waits until
// they are ready. Each must have an id that nobody had before.
func (d *director) replace(ctx context.Context, ids []uint64, meanwhile func() error) error {
	d.mu.Lock()
	used := maps.Clone(d.places)
	d.mu.Unlock()
	began := d.now()
	if err := d.startAgain(ids...); err != nil {
		return err
	}
	if meanwhile != nil {
		if err := meanwhile(); err != nil {
			return err
		}
	}
	for _, id := range ids {
		if err := d.awaitHealing(ctx, fmt.Sprintf("the disk of worker %d did not heal", id), func() bool { return d.standingOf(id).Ready }); err != nil {
			return err
		}
		if replica := d.standingOf(id).Replica; used[replica] != 0 {
			d.history.wrong("worker %d has the used replica id %d with an empty directory", id, replica)
		}
		d.healings = append(d.healings, time.Duration(d.now()-began))
	}
	return nil
}

// heal is replace, and also waits until all know of it.
func (d *director) heal(ctx context.Context, ids []uint64, meanwhile func() error) error {
	if err := d.replace(ctx, ids, meanwhile); err != nil {
		return err
	}
	return d.awaitWhole(ctx)
}

func (d *director) awaitWhole(ctx context.Context) error {
	return d.awaitHealing(ctx, fmt.Sprintf("the replicas did not agree on the %d listed voters", len(d.peers())), d.whole)
}

func (d *director) wipeOne() (string, func(context.Context) error, error) { return d.wipeSome(1) }

func (d *director) wipeTwo() (string, func(context.Context) error, error) { return d.wipeSome(2) }

func (d *director) wipeSome(n int) (string, func(context.Context) error, error) {
	ids := d.victims(n, replicas)
	return fmt.Sprintf("of %v", ids), func(ctx context.Context) error { return d.heal(ctx, ids, nil) }, d.loseDisks(ids...)
}

// wipeAnd loses a disk, and hurts one replica at a random moment of the healing: the newcomer or another.
func (d *director) wipeAnd(name, verb string, hurt func(ctx context.Context, id uint64) error) (string, func(context.Context) error, error) {
	two := d.victims(2, replicas)
	lost := two[d.rng.IntN(2)]
	hit := two[d.rng.IntN(2)]
	// The changes of the members take a small part of the time, so most moments are counted from the admission.
	admitted, delay := d.rng.IntN(3) > 0, d.span(0, 3*electionTimeout)
	if admitted {
		delay /= 8
	}
	return fmt.Sprintf("of %d; %d is %s during the healing", lost, hit, verb), func(ctx context.Context) error {
		return d.heal(ctx, []uint64{lost}, func() error {
			d.until(ctx, healLimit, func() bool { return !admitted || d.standingOf(lost).Replica != 0 })
			d.pass(ctx, delay)
			moment := "before the newcomer had an id"
			if s := d.standingOf(lost); s.Ready {
				moment = "after the newcomer was ready"
			} else if s.Replica != 0 {
				moment = "between its id and its readiness"
			}
			d.result(name).notes[moment]++
			return hurt(ctx, hit)
		})
	}, d.loseDisks(lost)
}

func (d *director) wipeKill() (string, func(context.Context) error, error) {
	return d.wipeAnd("wipe-kill", "killed", func(ctx context.Context, id uint64) error {
		if err := d.end(id); err != nil {
			return err
		}
		d.pass(ctx, d.span(0, sessionTTL))
		return d.start(id)
	})
}

func (d *director) wipeCut() (string, func(context.Context) error, error) {
	return d.wipeAnd("wipe-cut", "cut off", func(ctx context.Context, id uint64) error {
		ids := []uint64{id}
		d.net.sever(ids, others(ids))
		d.net.sever(others(ids), ids)
		d.pass(ctx, d.span(time.Second, 2*sessionTTL))
		return d.healNetwork(ctx)
	})
}

// oldDisk has a disk replaced, and then starts the worker on it again: it must be refused with
// ErrRemoved, and be granted nothing. Then the worker has its new disk again.
func (d *director) oldDisk() (string, func(context.Context) error, error) {
	id := d.victims(1, replicas)[0]
	data, old, kept := d.dataOf(id), filepath.Join(d.dir, "old"), filepath.Join(d.dir, "kept")
	return fmt.Sprintf("of %d comes back after its replacement", id), func(ctx context.Context) error {
		if err := d.heal(ctx, []uint64{id}, nil); err != nil {
			return err
		}
		if err := errors.Join(d.end(id), move(data, kept), move(old, data)); err != nil {
			return err
		}
		began := d.now()
		if err := d.start(id); err != nil {
			return err
		}
		p := d.crew[id]
		p.Doomed = true // it may give up
		d.until(ctx, recoverLimit, func() bool { return d.standingOf(id).Removed || p.Exited() })
		switch s := d.standingOf(id); {
		case ctx.Err() != nil:
			return ctx.Err()
		case s.Ready || d.grantedTo(id, began):
			d.history.wrong("worker %d was ready or granted a lock with a disk that had been replaced", id)
		case !s.Removed:
			d.history.wrong("worker %d was not refused as removed with a disk that had been replaced: %+v; %s; %s", id, s, d.lastWord(id), p.LastWords())
		default:
			d.result("old-disk").notes["refused"]++
		}
		if err := errors.Join(d.end(id), os.RemoveAll(data), move(kept, data), d.start(id)); err != nil {
			return err
		}
		d.lastWord(id) // else it would be taken for the reason of a later end
		return d.awaitWhole(ctx)
	}, errors.Join(d.end(id), move(data, old))
}

// replaceInTurn replaces one disk after the other. Like a rolling update, it waits only for readiness.
func (d *director) replaceInTurn(ctx context.Context) error {
	for i := range d.replacements {
		id := uint64(i%replicas + 1)
		if err := d.loseDisks(id); err != nil {
			return err
		}
		d.result(replacement.name).times++
		if err := d.replace(ctx, []uint64{id}, nil); err != nil {
			return err
		}
		d.tell("%-12s %d: worker %d is replica %d", replacement.name, i+1, id, d.standingOf(id).Replica)
	}
	last := d.now()
	return d.awaitHealing(ctx, "not all workers were granted a lock after the last replacement", func() bool { return d.granted(last) == workers })
}

// hurtListed is hurt for replicas with Options.Peers, of which five must vote before and after.
func (d *director) hurtListed(ctx context.Context) error {
	hurt := func(ctx context.Context) error { return d.hurt(ctx, d.harm) }
	if d.replacements > 0 {
		hurt = d.replaceInTurn
	}
	for _, step := range []func(context.Context) error{d.awaitWhole, hurt, d.awaitWhole} {
		if err := step(ctx); errors.Is(err, errUnhealed) {
			return nil // the history is judged all the same
		} else if err != nil {
			return err
		}
	}
	d.tell("five voters: %v", slices.Sorted(maps.Keys(d.standingOf(1).Voters)))
	return nil
}
