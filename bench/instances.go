package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
)

// instancesJob measures an application of five processes with the callers inside them, deployed in several ways.
const instancesJob = "instances"

// The systems of this job.
const (
	discoverName    = "quorumlock-discover"  // with Options.Discover
	secretName      = "quorumlock-secret"    // with Options.Discover and Options.Secrets
	slowSyncName    = "quorumlock-fsync+2ms" // with Options.Discover, and addedSyncTime more for each fsync of the log
	peersName       = "quorumlock-peers"     // with Options.Peers
	sharedRedisName = "redis-shared"         // with a rueidis client each, of one server
)

// addedSyncTime makes the disk of slowSyncName about as slow as a network volume.
const addedSyncTime = 2 * time.Millisecond

// fewInstanceCallers is fewCallers rounded up, so that each process has as many.
const fewInstanceCallers = 65

// A tier is a kind of name. Redis has only one, which it does not replicate, so its rows are of the fast tier.
type tier struct{ name, prefix string }

var strictTier, fastTier = tier{"strict", ""}, tier{"fast", quorumlock.FastPrefix}

// A deployment is the five processes of one system.
type deployment struct {
	*cluster
	system string
}

func newDeployment(system string) deployment {
	return deployment{&cluster{child: make(map[uint64]*child)}, system}
}

func (b *bench) instances(ctx context.Context) {
	const limit = 8 * time.Minute
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not done within %s", limit))
	defer cancel()
	var all []deployment
	add := func(system string) { all = append(all, newDeployment(system)) }
	if b.has(quorumlockName) {
		add(peersName) // first, so that it is measured idle while the new cluster of Discover grants nothing
		add(discoverName)
		add(secretName)
		add(slowSyncName)
	}
	var redis string
	if b.has(rueidisName) {
		if server, err := b.startRedisServer(ctx); err != nil {
			b.miss(instancesJob, sharedRedisName, err)
		} else {
			defer server.end()
			redis = server.web[1]
			add(sharedRedisName)
		}
	}
	// inTurns drops a deployment that fails, and goes on with the others.
	inTurns := func(do func(deployment) error) {
		all = slices.DeleteFunc(all, func(d deployment) bool {
			err := do(d)
			if err != nil {
				b.miss(instancesJob, d.system, err)
				d.end()
			}
			return err != nil
		})
	}
	inTurns(func(d deployment) error { return b.deploy(ctx, d, redis) })
	inTurns(func(d deployment) error { return b.idleInstances(ctx, d) })
	for range b.plan.rounds {
		for _, t := range []tier{strictTier, fastTier} {
			for _, callers := range b.plan.instanceCallers {
				inTurns(func(d deployment) error { return b.instancePairs(ctx, d, t, callers) })
			}
			inTurns(func(d deployment) error { return b.instanceLatency(ctx, d, t) })
		}
		for _, callers := range b.plan.instanceWaiters {
			inTurns(func(d deployment) error { return b.instanceHandOffs(ctx, d, callers) })
		}
	}
	// The goals for few callers of the strict tier leave less margin than a noisy machine takes.
	for range b.plan.extraInstanceRounds {
		for _, callers := range []int{replicas, fewInstanceCallers} {
			inTurns(func(d deployment) error { return b.instancePairs(ctx, d, strictTier, callers) })
		}
	}
	for _, d := range all {
		d.end()
	}
}

func (b *bench) deploy(ctx context.Context, d deployment, redis string) error {
	members, err := initialMembers(replicas)
	if err != nil {
		return err
	}
	system, with := d.system, ""
	if system == slowSyncName {
		system, with = discoverName, withSlowDisk
	}
	for id := range members {
		c, err := b.launch(ctx, system, fmt.Sprint(d.system, "-", id), order{ID: id, Members: members, Web: redis, With: with})
		if err != nil {
			return err
		}
		d.child[id] = c
	}
	return nil
}

func (d deployment) has(t tier) bool {
	switch d.system {
	case sharedRedisName:
		return t == fastTier
	case slowSyncName:
		return t == strictTier
	}
	return true
}

// places returns one process for each place at which a single caller can be.
func (d deployment) places(ctx context.Context) (at map[string]uint64, err error) {
	if d.system == sharedRedisName {
		return map[string]uint64{oneServer: 1}, nil
	}
	if !waitUntil(ctx, func() bool {
		var got map[uint64]map[string]float64
		got, err = d.askAll(ctx, func(uint64) order { return order{Do: "role"} })
		for id, values := range got {
			if values["leads"] == 1 {
				at = map[string]uint64{atLeader: id, atFollower: id%replicas + 1}
			}
		}
		return at != nil || err != nil
	}) {
		return nil, errors.New("nobody leads")
	}
	return at, err
}

// join waits until all processes vote.
func (d deployment) join(ctx context.Context) error {
	_, err := d.askAll(ctx, func(id uint64) order { return order{Do: "join", ID: id} })
	return err
}

// idleInstances waits until all processes vote, and measures them while each has a session and no lock.
func (b *bench) idleInstances(ctx context.Context, d deployment) error {
	if d.system == sharedRedisName {
		return nil
	}
	if err := d.join(ctx); err != nil {
		return err
	}
	if d.system == slowSyncName { // only its strict locks are of interest
		return nil
	}
	wait(ctx, b.plan.idle/2)
	at, err := d.places(ctx)
	if err != nil {
		return err
	}
	where := func(id uint64) string {
		if id == at[atLeader] {
			return atLeader
		}
		return atFollower
	}
	got, err := d.askAll(ctx, func(id uint64) order {
		return order{Do: "burden", For: b.plan.idle * 8 / 5, Profile: b.instanceProfile(d, "idle", where(id))}.profiled(id)
	})
	if err != nil {
		return err
	}
	for id, values := range got { // the followers' row is the median of four
		b.note(row{Job: instancesJob, System: d.system, Where: "idle, " + where(id), Values: values}, nil)
	}
	return nil
}

func (b *bench) instanceProfile(d deployment, what, of string) string {
	if d.system == sharedRedisName {
		return ""
	}
	return b.profileNamed(instancesJob, d.system, what, of)
}

func (b *bench) instancePairs(ctx context.Context, d deployment, t tier, callers int) error {
	if !d.has(t) {
		return nil
	}
	sum, err := d.pairs(ctx, order{Name: t.prefix, Callers: callers, Warm: b.plan.warm(callers), For: b.plan.turn * 3 / 5,
		Profile: b.instanceProfile(d, t.name, fmt.Sprint(callers))})
	if err != nil {
		return err
	}
	b.note(row{Job: instancesJob, System: d.system, Callers: callers, Where: t.name + ", " + everywhere, Values: sum}, nil)
	return nil
}

// pairs spreads o.Callers over the processes, each with names of its own, and adds up their pairs.
func (d deployment) pairs(ctx context.Context, o order) (map[string]float64, error) {
	o.Do = "own pairs"
	o.At = soon()
	got, err := d.askAll(ctx, func(id uint64) order {
		part := o.profiled(id)
		part.ID = id
		part.Callers = partOf(o.Callers, int(id-1), replicas)
		return part
	})
	sum := make(map[string]float64)
	for _, values := range got {
		sum["pairs_per_s"] += values["pairs_per_s"]
		sum["errors"] += values["errors"]
	}
	return sum, err
}

func (b *bench) instanceLatency(ctx context.Context, d deployment, t tier) error {
	if !d.has(t) {
		return nil
	}
	at, err := d.places(ctx)
	if err != nil {
		return err
	}
	for _, where := range slices.Sorted(maps.Keys(at)) {
		got, err := d.child[at[where]].ask(ctx, order{Do: "own pairs", ID: at[where], Name: t.prefix, Callers: 1, Warm: b.plan.lone / 20, For: b.plan.lone * 2 / 5})
		if err != nil {
			return err
		}
		b.note(row{Job: instancesJob, System: d.system, Callers: 1, Where: t.name + ", " + where, Values: got.Values}, nil)
	}
	return nil
}

// instanceGoals returns the goals for the throughput with Discover.
func instanceGoals(tier string, callers int) (toPeers, toRedis *goal) {
	isStrict := tier == strictTier.name
	const oneInEachProcess = replicas
	switch {
	case isStrict && (callers == oneInEachProcess || callers == fewInstanceCallers):
		return least(0.9), nil
	case isStrict && callers == goalCallers:
		return least(0.9), least(1.2)
	case callers == fewInstanceCallers:
		return least(0.9), least(1)
	case callers == goalCallers:
		return least(0.9), nil
	}
	return nil, nil
}

func (rs *rows) instanceFigures() (fs []figure) {
	for _, r := range rs.of(instancesJob) {
		if r.System != discoverName {
			continue
		}
		switch kind, where, _ := strings.Cut(r.Where, ", "); {
		case r.Where == oneLock:
			fs = rs.handOffFigures(fs, r)
		case r.Callers == 0:
			fs = rs.plain(fs, "instances_idle_"+where+"_cpu_percent", "processor time of an idle "+where+" with Discover", "% of a core", r.key(), "cpu_percent", nil)
			rs.over(&fs, "instances_idle_"+where+"_cpu_vs_peers", "processor time of an idle "+where+" with Discover, to Peers",
				r.key(), "cpu_percent", key{r.Job, peersName, 0, 0, r.Where}, "cpu_percent", nil)
		case where == everywhere:
			toPeers, toRedis := instanceGoals(kind, r.Callers)
			redis := key{r.Job, sharedRedisName, r.Callers, 0, fastTier.name + ", " + everywhere}
			name, what := fmt.Sprintf("instances_%s_%d", kind, r.Callers), fmt.Sprintf("%s pairs/s, %d callers in five processes with Discover", kind, r.Callers)
			rs.over(&fs, name+"_vs_peers", what+", to Peers", r.key(), "pairs_per_s", key{r.Job, peersName, r.Callers, 0, r.Where}, "pairs_per_s", toPeers)
			rs.over(&fs, name+"_secret_vs_plaintext", what+" and a secret, to without",
				key{r.Job, secretName, r.Callers, 0, r.Where}, "pairs_per_s", r.key(), "pairs_per_s", least(0.85))
			rs.over(&fs, name+"_slow_fsync_vs_usual", what+" and 2 ms more for each fsync, to without",
				key{r.Job, slowSyncName, r.Callers, 0, r.Where}, "pairs_per_s", r.key(), "pairs_per_s", least(0.95))
			rs.over(&fs, name+"_vs_redis", what+", to one Redis", r.key(), "pairs_per_s", redis, "pairs_per_s", toRedis)
		default:
			for _, p := range []string{"p50", "p99"} {
				fs = rs.plain(fs, fmt.Sprintf("instances_%s_%s_%s_ms", kind, where, p),
					fmt.Sprintf("%s acquire %s, one caller at the %s, with Discover", kind, p, where), "ms", r.key(), p+"_ms", nil)
			}
		}
	}
	return fs
}
