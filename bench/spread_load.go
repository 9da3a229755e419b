package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// spreadLoadJob measures how a spread balances Zipf-distributed loads, and what that costs.
const spreadLoadJob = "spread-load"

// balancedBelow is the goal for the load of the busiest pod: see loadCase.busiest.
const balancedBelow = 1.2

// heaviestUnits is so high that the lightest key still reports whole units.
const heaviestUnits = 1e7

type spreadLoadPlan struct {
	sizes   []spreadSize
	balance time.Duration // the longest wait for a balance; it exceeds the goal, so that a miss has a figure
	settle  time.Duration // from then until the keys should be at rest
	rest    time.Duration
	callers []int
	calls   int // of Progress
}

func fullSpreadLoadPlan() spreadLoadPlan {
	return spreadLoadPlan{
		sizes:   []spreadSize{{pods: 3, keys: 300}, {pods: 3, keys: 30_000}},
		balance: 4 * time.Minute, settle: 30 * time.Second, rest: time.Minute, callers: []int{1, 64}, calls: 20_000_000,
	}
}

func shortSpreadLoadPlan() spreadLoadPlan {
	p := fullSpreadLoadPlan()
	p.sizes = p.sizes[:1]
	return p
}

// spreadLoad runs all sizes at once, since they mostly wait. So they must be small: two cores cannot start 90 pods together.
func (b *bench) spreadLoad(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	var cases []*loadCase
	var running sync.WaitGroup
	for _, size := range b.plan.spreadLoad.sizes {
		c := &loadCase{bench: b, size: size, values: make(map[string]float64)}
		cases = append(cases, c)
		running.Go(func() { c.err = c.run(ctx) })
	}
	running.Wait()
	for _, c := range cases {
		if c.err != nil {
			first, _, _ := strings.Cut(c.err.Error(), "\n") // the other pods mostly say the same
			c.err = fmt.Errorf("%s: %s", c.size, first)
		}
		b.note(row{Job: spreadLoadJob, System: spreadName, Callers: c.size.pods, Locks: c.size.keys, Values: c.values}, c.err)
	}
}

// A loadCase runs two spreads of one size, of which one reports no progress.
type loadCase struct {
	bench            *bench
	size             spreadSize
	loaded, unloaded *podSet
	loads            map[string]float64 // by key, without their variation
	values           map[string]float64
	err              error
}

func (c *loadCase) run(ctx context.Context) (err error) {
	dir := fmt.Sprint(spreadLoadJob, "-", c.size.keys)
	if c.loaded, err = c.bench.treeIn(dir).newPodSet(noKeysName, c.size); err != nil {
		return err
	}
	defer c.loaded.end()
	if c.unloaded, err = c.bench.treeIn(dir+"-unloaded").newPodSet(noKeysName, c.size); err != nil {
		return err
	}
	defer c.unloaded.end()
	var starts errgroup.Group
	starts.Go(func() error { return c.start(ctx, c.loaded) })
	starts.Go(func() error { return c.start(ctx, c.unloaded) })
	if err := starts.Wait(); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{c.beginLoads, c.awaitBalance, c.rest, c.callProgress} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// start returns when the pods have equal numbers of keys.
func (c *loadCase) start(ctx context.Context, pods *podSet) error {
	ctx, cancel := context.WithTimeoutCause(ctx, eventLimit, fmt.Errorf("not at rest within %s", eventLimit))
	defer cancel()
	if err := pods.add(ctx, c.size.pods); err != nil {
		return err
	}
	if _, err := pods.sum(ctx, order{Do: "load start", Locks: c.size.keys}); err != nil {
		return err
	}
	if _, err := (&spreadCase{bench: c.bench, system: spreadName, size: c.size, pods: pods}).awaitRest(ctx); err != nil {
		return err
	}
	return pods.collect(ctx)
}

// beginLoads makes the keys of the first pod the heaviest. Random ranks would often be in balance from the start.
func (c *loadCase) beginLoads(ctx context.Context) error {
	running := c.loaded.history.running()
	var ranked []string
	for _, pod := range slices.Sorted(maps.Keys(running)) {
		ranked = append(ranked, running[pod]...)
	}
	c.loads = make(map[string]float64)
	for rank, key := range ranked {
		c.loads[key] = zipfLoad(rank)
	}
	c.values["busiest_at_first"], _ = c.busiest()
	_, err1 := c.unloaded.sum(ctx, order{Do: "load report", Names: ranked})
	_, err2 := c.loaded.sum(ctx, order{Do: "load report", Names: ranked, Rate: heaviestUnits})
	return errors.Join(err1, err2)
}

// busiest returns the load of the busiest pod, as a multiple of the larger of the average load and the heaviest key.
func (c *loadCase) busiest() (multiple float64, allKeysRun bool) {
	var highest, total float64
	var keys int
	for _, running := range c.loaded.history.running() {
		var load float64
		for _, key := range running {
			load += c.loads[key]
		}
		highest, total, keys = max(highest, load), total+load, keys+len(running)
	}
	return highest / max(total/float64(c.size.pods), zipfLoad(0)), keys == c.size.keys
}

func (c *loadCase) awaitBalance(ctx context.Context) error {
	p := c.bench.plan.spreadLoad
	began := time.Now()
	for isBalanced := false; !isBalanced && time.Since(began) < p.balance; {
		wait(ctx, reportInterval)
		if err := c.loaded.collect(ctx); err != nil {
			return err
		}
		busiest, allKeysRun := c.busiest()
		isBalanced = allKeysRun && busiest <= balancedBelow
	}
	c.values["balanced_after_s"] = time.Since(began).Seconds()
	wait(ctx, p.settle)
	err := c.loaded.collect(ctx)
	c.values["moves"] = float64(c.loaded.history.since(began).terms)
	return err
}

// rest measures both spreads in the same window, so that they see the same noise.
func (c *loadCase) rest(ctx context.Context) error {
	began := time.Now()
	idle := func(name string) order {
		profile := c.bench.profileNamed(spreadLoadJob, name, c.size.String())
		return order{Do: "pod idle", For: c.bench.plan.spreadLoad.rest, Profile: profile}
	}
	var loaded, unloaded map[string]float64
	var errs [2]error
	var measuring sync.WaitGroup
	measuring.Go(func() { loaded, errs[0] = c.loaded.sum(ctx, idle("loaded")) })
	measuring.Go(func() { unloaded, errs[1] = c.unloaded.sum(ctx, idle("unloaded")) })
	measuring.Wait()
	if err := errors.Join(errs[0], errs[1], c.loaded.collect(ctx)); err != nil {
		return err
	}
	minutes := time.Since(began).Minutes()
	c.values["busiest"], _ = c.busiest()
	c.values["rest_moves_percent"] = 100 * float64(c.loaded.history.since(began).terms) / float64(c.size.keys) / minutes
	c.values["rest_commands_per_min"] = reading(loaded, "commands") / minutes
	if _, ok := loaded["cpu_percent"]; ok { // only Linux reports it
		c.values["rest_cpu_percent"] = loaded["cpu_percent"] / float64(c.size.pods)
		c.values["unloaded_cpu_percent"] = unloaded["cpu_percent"] / float64(c.size.pods)
	}
	return nil
}

// callProgress comes last, because its calls change the loads.
func (c *loadCase) callProgress(ctx context.Context) error {
	p := c.bench.plan.spreadLoad
	for _, callers := range p.callers {
		r, err := c.loaded.child[1].ask(ctx, order{Do: "load call", Callers: callers, Locks: p.calls})
		if err != nil {
			return err
		}
		c.values[fmt.Sprintf("progress_%d_callers_ns", callers)] = reading(r.Values, "call_cpu_ns")
	}
	return nil
}

// spreadLoadFigures reads the pods of a row from its callers, and the keys from its locks.
func (rs *rows) spreadLoadFigures() (fs []figure) {
	for _, r := range rs.of(spreadLoadJob) {
		k, size := r.key(), spreadSize{pods: r.Callers, keys: r.Locks}
		name := fmt.Sprintf("spread_load_%d_%d_", size.keys, size.pods)
		fs = rs.plain(fs, name+"busiest", fmt.Sprintf("load of the busiest pod, %s, to the average or the heaviest key", size), "", k, "busiest", most(balancedBelow))
		fs = rs.plain(fs, name+"balanced_after_s", fmt.Sprintf("time until the loads are in balance, %s", size), "s", k, "balanced_after_s", most(180))
		fs = rs.plain(fs, name+"rest_moves_percent", fmt.Sprintf("keys that move in a minute at rest, %s", size), "%", k, "rest_moves_percent", most(1))
		rs.over(&fs, name+"cpu_vs_unloaded", fmt.Sprintf("CPU time of a pod at rest, %s, to no Progress", size),
			k, "rest_cpu_percent", k, "unloaded_cpu_percent", nil)
	}
	return fs
}
