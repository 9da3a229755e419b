package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// healingJob wipes disks in a cluster with Options.Peers and default timeouts, while the other replicas make calls and
// hold locks. It measures the time from the restart until five vote in every group.
const healingJob = "healing"

const (
	wantHealed     = 30 * time.Second
	healingLimit   = 3 * wantHealed // of one case: a missed goal still gets a figure
	healingCallers = 16             // at each replica that keeps its disk
)

// A loss is one case of healingJob.
type loss struct {
	name      string
	leader    bool // of the first group
	followers int
	groups    int
	tls       bool
}

// losses begin with the hardest, which is the only one of the short plan.
var losses = []loss{
	{name: "two disks at once", leader: true, followers: 1, groups: 1},
	{name: "a follower's disk", followers: 1, groups: 1},
	{name: "the leader's disk", leader: true, groups: 1},
	{name: "a leader's disk of 4 groups", leader: true, groups: 4},
	{name: "a follower's disk with TLS", followers: 1, groups: 1, tls: true},
}

type healingPlan struct {
	losses []loss
	locks  int           // held by the replicas that keep their disks, together
	warm   time.Duration // of calls before the kill
	after  time.Duration // of calls after the healing
}

// fullHealingPlan goes on for longer than the default session TTL: a lease that the healing has disturbed ends by then.
func fullHealingPlan() healingPlan {
	return healingPlan{losses: losses, locks: 60_000, warm: 2 * time.Second, after: 12 * time.Second}
}

func shortHealingPlan() healingPlan { return healingPlan{losses: losses[:1], locks: 6000} }

func (b *bench) healing(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	for i, l := range b.plan.healing.losses {
		r := row{Job: healingJob, System: quorumlockName, Locks: b.plan.healing.locks, Where: l.name, Values: make(map[string]float64)}
		if err := b.healingCase(ctx, fmt.Sprintf("%s-%d", healingJob, i), l, &r); err != nil {
			b.miss(healingJob, quorumlockName, fmt.Errorf("%s: %w", l.name, err))
			continue
		}
		b.note(r, nil)
	}
}

// healingCase has a cluster of its own, since a healed replica's id is no longer its key in cluster.child.
func (b *bench) healingCase(ctx context.Context, name string, l loss, r *row) error {
	ctx, cancel := context.WithTimeoutCause(ctx, healingLimit, fmt.Errorf("not done in %s", healingLimit))
	defer cancel()
	c, err := b.newListed(name, l)
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.start(ctx, slices.Sorted(maps.Keys(c.members))); err != nil {
		return err
	}
	leader, others, err := c.roles(ctx)
	if err != nil {
		return err
	}
	victims := others[:l.followers]
	if l.leader {
		victims = append(victims, leader)
	}
	survivors, p := c.without(victims), b.plan.healing
	if _, err := survivors.askAll(ctx, func(id uint64) order {
		return order{Do: "begin load", Name: fmt.Sprintf("%d/", id), Locks: p.locks / len(survivors.child), Callers: healingCallers}
	}); err != nil {
		return err
	}
	wait(ctx, p.warm)
	took, err := c.wipe(ctx, victims)
	if err != nil {
		return err
	}
	r.Values["healed_s"] = took.Seconds()
	wait(ctx, p.after)
	return c.count(ctx, survivors, victims[0], r)
}

// A listedCluster has replicas with Options.Peers.
type listedCluster struct {
	*cluster
	groups int
	tls    string // the directory with the certificate; empty without TLS
}

func (b *bench) newListed(name string, l loss) (*listedCluster, error) {
	members, err := initialMembers(replicas)
	if err = errors.Join(err, b.built.lean.err); err != nil {
		return nil, err
	}
	for i, address := range slices.Sorted(maps.Values(members)) { // the first ids follow the sorted list
		members[uint64(i+1)] = address
	}
	c := &listedCluster{groups: l.groups,
		cluster: &cluster{program: b.built.lean.path, dir: filepath.Join(b.dir, name), members: members, child: make(map[uint64]*child)}}
	if l.tls {
		c.tls = c.dir + "-tls"
		err = writeCertificate(c.tls)
	}
	return c, err
}

// start starts the processes of some replicas, and returns when each votes in every group.
func (c *listedCluster) start(ctx context.Context, ids []uint64) error {
	started := &cluster{child: make(map[uint64]*child)}
	for _, id := range ids {
		if err := c.begin(id, filepath.Dir(c.dir)); err != nil {
			return err
		}
		started.child[id] = c.child[id]
	}
	_, err := started.askAll(ctx, func(id uint64) order {
		return order{Do: "open listed", ID: id, Members: c.members, Dir: c.replicaDir(id), Groups: c.groups, TLS: c.tls}
	})
	return err
}

func (c *listedCluster) replicaDir(id uint64) string { return filepath.Join(c.dir, fmt.Sprint(id)) }

// without returns the other replicas, to be asked together.
func (c *listedCluster) without(ids []uint64) *cluster {
	rest := &cluster{child: maps.Clone(c.child)}
	for _, id := range ids {
		delete(rest.child, id)
	}
	return rest
}

// wipe kills replicas, and starts them on empty directories. It returns the time from that start until they vote in every
// group, and every replica lists five voters without the lost ones.
func (c *listedCluster) wipe(ctx context.Context, victims []uint64) (time.Duration, error) {
	var reaps []func()
	for _, id := range victims {
		_, reap := c.kill(id)
		reaps = append(reaps, reap)
	}
	var err error
	for i, id := range victims {
		reaps[i]()
		err = errors.Join(err, os.RemoveAll(c.replicaDir(id)))
	}
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if err := c.start(ctx, victims); err != nil {
		return 0, err
	}
	got, err := c.askAll(ctx, func(uint64) order { return order{Do: "voters"} })
	if err != nil {
		return 0, err
	}
	for id, v := range got {
		if v["voters"] != replicas || v["new_voters"] != float64(len(victims)) {
			return 0, fmt.Errorf("all are ready, but process %d lists %.0f voters, %.0f of them new", id, v["voters"], v["new_voters"])
		}
	}
	return time.Since(began), nil
}

// count ends the load. A lock is lost if its holder says so, or if a healed replica does not list it.
func (c *listedCluster) count(ctx context.Context, survivors *cluster, healed uint64, r *row) error {
	got, err := survivors.askAll(ctx, func(uint64) order { return order{Do: "end load"} })
	if err != nil {
		return err
	}
	var held float64
	for _, v := range got {
		for _, name := range []string{"calls", "failed_calls", "locks_lost"} {
			r.Values[name] += reading(v, name)
		}
		r.Values["longest_call_ms"] = max(r.Values["longest_call_ms"], reading(v, "longest_call_ms"))
		held += reading(v, "held")
	}
	listed, err := c.child[healed].ask(ctx, order{Do: "count held"})
	r.Values["locks_lost"] = max(r.Values["locks_lost"], held-reading(listed.Values, "held"))
	return err
}

func (rs *rows) healingFigures() (fs []figure) {
	for _, r := range rs.of(healingJob) {
		fs = rs.plain(fs, "", "restart to five voters, "+r.Where, "s", r.key(), "healed_s", most(wantHealed.Seconds()))
		fs = rs.plain(fs, "", "failed calls elsewhere, "+r.Where, "calls", r.key(), "failed_calls", most(0))
		fs = rs.plain(fs, "", "lost locks elsewhere, "+r.Where, "locks", r.key(), "locks_lost", most(0))
	}
	return fs
}
