package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// With -instances, a worker's number is a place that one instance after the other takes. So the tokens of its probe are
// compared across replacements and clusters. A new instance gets an address that was never used, and an empty directory.

const (
	// minInstances lets a full set of voters run, so that two of them can fail.
	minInstances = replicas
	maxInstances = 200
	// maxAnswerAge is for how long the manual lets Discover cache its list.
	maxAnswerAge = 30 * time.Second
	// stopTime is how long a bootstrap waits for the instances that have left the list, once no cache can explain that.
	stopTime = 65 * time.Second
)

// size is how many workers run between two faults.
func (o options) size() int {
	if o.instances > 0 {
		return o.instances
	}
	return workers
}

// allWorkers returns their numbers, in order.
func (o options) allWorkers() (ids []uint64) {
	for i := range o.size() {
		ids = append(ids, uint64(i+1))
	}
	return ids
}

func (d *director) listFile() string { return filepath.Join(d.dir, "list") }

func (d *director) instanceDir(id uint64) string {
	return filepath.Join(d.dir, fmt.Sprintf("instance-%d", id))
}

// publish replaces the file from which the workers answer Discover.
func (d *director) publish() error {
	data, err := json.Marshal(d.list)
	if err != nil {
		return err
	}
	next := d.listFile() + ".next"
	if err := os.WriteFile(next, data, 0o600); err != nil {
		return err
	}
	return os.Rename(next, d.listFile())
}

// enlist prepares new instances for places whose processes have ended, and lists them. The addresses that they had
// before leave the list.
func (d *director) enlist(ids ...uint64) error {
	if err := d.unlist(ids...); err != nil {
		return err
	}
	addresses, err := ports.Members(len(ids))
	if err != nil {
		return err
	}
	for i, id := range ids {
		if err := os.RemoveAll(d.instanceDir(id)); err != nil {
			return err
		}
		d.members[id] = addresses[uint64(i+1)]
		d.list.Current = append(d.list.Current, d.members[id])
	}
	return d.publish()
}

// unlist takes instances that have ended off the list. A cached answer can also lack a young instance that runs. So a
// bootstrap may wait for an unlisted instance until maxAnswerAge after that instance's start.
func (d *director) unlist(ids ...uint64) error {
	for _, id := range ids {
		if startedAt, ok := d.startedAt[id]; ok {
			d.bootstrapDelayedUntil = max(d.bootstrapDelayedUntil, startedAt+int64(maxAnswerAge))
		}
		d.list.Current = slices.DeleteFunc(d.list.Current, func(a string) bool { return a == d.members[id] })
		delete(d.members, id)
	}
	return d.publish()
}

// startNew starts new instances in places whose processes have ended.
func (d *director) startNew(ids ...uint64) error {
	if err := d.enlist(ids...); err != nil {
		return err
	}
	return d.startAgain(ids...)
}

// shutDown stops instances gracefully, all at once, and unlists each when it has ended.
func (d *director) shutDown(ctx context.Context, ids ...uint64) error {
	for _, id := range ids {
		d.crew[id].Doomed = true
		if err := d.crew[id].Tell(order{Do: orderShutDown}); err != nil {
			return err
		}
	}
	for ids = slices.Clone(ids); len(ids) > 0; {
		i := -1
		if !d.until(ctx, endLimit+shutdownLimit, func() bool {
			i = slices.IndexFunc(ids, func(id uint64) bool { return d.crew[id].Exited() })
			return i >= 0
		}) {
			return d.stuck(ctx, fmt.Sprintf("workers %v did not shut down", ids))
		}
		id := ids[i]
		if p := d.crew[id]; p.Wait() != nil {
			d.history.wrong("the shutdown of worker %d failed: %s; %s", id, d.lastWord(id), p.LastWords())
		}
		if err := d.unlist(id); err != nil {
			return err
		}
		ids = slices.Delete(ids, i, i+1)
	}
	return nil
}

// running returns the workers that have an address, in order.
func (d *director) running() []uint64 { return slices.Sorted(maps.Keys(d.members)) }

// settled reports whether all running instances know the same cluster, and whether its voters are the largest odd
// number and all run. It keeps those in settledHosts.
func (d *director) settled() bool {
	var hosts []string
	d.settledHosts = slices.DeleteFunc(d.running(), func(id uint64) bool { return !d.standingOf(id).Hosts })
	for _, id := range d.settledHosts {
		hosts = append(hosts, d.members[id])
	}
	slices.Sort(hosts)
	return len(hosts) == min((len(d.members)-1)|1, replicas) && !slices.ContainsFunc(d.running(), func(id uint64) bool {
		s := d.standingOf(id)
		return s.Cluster == "" || s.Cluster != d.cluster() || !slices.Equal(slices.Sorted(maps.Values(s.Voters)), hosts)
	})
}

// cluster returns the ID of the cluster, as the first running instance knows it.
func (d *director) cluster() string { return d.standingOf(d.running()[0]).Cluster }

func (d *director) awaitSettled(ctx context.Context) error {
	const limit = recoverLimit + time.Minute // new instances may wait that long for their votes
	if d.until(ctx, limit, d.settled) {
		return nil
	}
	return d.stuck(ctx, fmt.Sprintf("the instances did not agree on a full set of voters within %v", limit))
}

// awaitGrants waits until each of the workers is granted a lock anew.
func (d *director) awaitGrants(ctx context.Context, ids []uint64) error {
	since, waiting := d.now(), slices.Clone(ids)
	if d.until(ctx, recoverLimit, func() bool {
		waiting = slices.DeleteFunc(waiting, func(id uint64) bool { return d.grantedTo(id, since) })
		return len(waiting) == 0
	}) {
		return nil
	}
	return d.stuck(ctx, fmt.Sprintf("workers %v were granted no lock within %v", waiting, recoverLimit))
}

// stuck notes a violation, with the state of every instance, and returns the error that ends the faults.
func (d *director) stuck(ctx context.Context, what string) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var states []string
	for _, id := range d.running() {
		states = append(states, fmt.Sprintf("worker %d at %s: %+v", id, d.members[id], d.standingOf(id)))
	}
	d.history.wrong("%s:\n%s", what, strings.Join(states, "\n"))
	return errUnhealed
}

// harmInstances is harm for identical instances. Afterward they must have a full set of voters again, and the same
// cluster unless the fault took its quorum for good.
func (d *director) harmInstances(ctx context.Context, f fault) error {
	if err := d.awaitSettled(ctx); err != nil { // a slow voter may have been replaced since the last fault
		return err
	}
	before := d.cluster()
	d.mayFound = false
	if err := d.harm(ctx, f); err != nil {
		return err
	}
	if err := d.awaitSettled(ctx); err != nil {
		return err
	}
	switch founded := d.cluster() != before; {
	case founded && d.mayFound:
		d.result(f.name).notes["a new cluster was founded"]++
	case founded:
		d.history.wrong("%s: cluster %s was replaced by %s, although a majority of its voters lived", f.name, before, d.cluster())
	}
	return nil
}

// hurtInstances is hurt for identical instances.
func (d *director) hurtInstances(ctx context.Context) error {
	if began := time.Duration(d.now()); began < quorumlock.DefaultSessionTTL {
		d.history.wrong("the first cluster granted locks after %v, before its grace period was over", began)
	}
	var err error
	if d.replacements == 0 {
		err = d.hurt(ctx, d.harmInstances)
	}
	for i := 0; i < d.replacements && err == nil; i++ {
		err = d.harmInstances(ctx, voterReplacement)
	}
	if errors.Is(err, errUnhealed) {
		return nil // the history is judged all the same
	}
	return err
}

// voterReplacement is the only fault with -instances and -replacements.
var voterReplacement = fault{name: replacement.name, most: time.Millisecond, begin: (*director).replaceVoter}
