package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// spreadCostJob measures what the restart of one key and a moved key cost, in a short and in a long list.
const spreadCostJob = "spread-cost"

const costPods = 3

type spreadCostPlan struct {
	keys     []int // the goals compare the last with the first
	rounds   int
	settle   time.Duration // from the start of the last key to the restarts
	restarts time.Duration
}

func fullSpreadCostPlan() spreadCostPlan {
	return spreadCostPlan{keys: []int{3000, 60_000}, rounds: 3, settle: 2 * time.Second, restarts: 5 * time.Second}
}

func shortSpreadCostPlan() spreadCostPlan {
	p := fullSpreadCostPlan()
	p.keys = []int{1000, 10_000}
	p.rounds = 1
	return p
}

// spreadCostValues are sums over all pods, for one restart or one moved key.
var spreadCostValues = []string{"restart_cpu_us", "restart_kb", "move_cpu_us", "move_kb"}

func (b *bench) spreadCost(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	turns, end, err := b.spreadCostHeadlines(ctx)
	defer end()
	for round := 0; round < b.plan.spreadCost.rounds && err == nil; round++ {
		for _, h := range turns {
			r := h.row
			r.System = quorumlockName
			if r.Values, err = h.turn(ctx); err != nil {
				break
			}
			b.note(r, nil)
		}
	}
	if err != nil {
		b.miss(spreadCostJob, quorumlockName, err)
	}
}

func (b *bench) spreadCostHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	pods, err := b.newPodSet(noKeysName, spreadSize{pods: costPods})
	if err != nil {
		return nil, func() {}, err
	}
	var values []comparedValue
	for _, name := range spreadCostValues {
		values = append(values, comparedValue{name: name, suffix: "_" + name})
	}
	for _, keys := range b.plan.spreadCost.keys {
		c := &spreadCase{bench: b, system: spreadName, size: spreadSize{pods: costPods, keys: keys}, pods: pods}
		turns = append(turns, headline{
			name: fmt.Sprint("spread_", keys), what: c.size.String(),
			row: row{Job: spreadCostJob, Callers: costPods, Locks: keys}, values: values,
			rounds: b.plan.spreadCost.rounds, turn: c.costTurn,
		})
	}
	return turns, pods.end, pods.add(ctx, costPods)
}

// costTurn starts a spread on all pods, restarts one key for a while, and then stops the spread on the busiest pod.
func (c *spreadCase) costTurn(ctx context.Context) (map[string]float64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, eventLimit, fmt.Errorf("not done within %s", eventLimit))
	defer cancel()
	p := c.bench.plan.spreadCost
	tellAll := func(o order) error {
		_, err := c.pods.askAll(ctx, func(uint64) order { return o })
		return err
	}
	if err := tellAll(order{Do: "spread start", Name: tenantPrefix, Locks: c.size.keys}); err != nil {
		return nil, err
	}
	if _, err := c.awaitRest(ctx); err != nil {
		return nil, err
	}
	leading, err := c.pods.leading(ctx)
	if err != nil {
		return nil, err
	}
	wait(ctx, p.settle)

	values := make(map[string]float64)
	restart := func() error { return tellAll(order{Do: "spread restart", For: p.restarts}) }
	if err := c.costOfEach(ctx, values, "restart", "restarts", restart); err != nil {
		return nil, err
	}
	move := func() error {
		if _, err := c.pods.child[busiestOf(leading)].ask(ctx, order{Do: "spread stop"}); err != nil {
			return err
		}
		_, err := c.awaitKeys(ctx, 0 /* balance */)
		return err
	}
	if err := c.costOfEach(ctx, values, "move", "terms", move); err != nil {
		return nil, err
	}
	if err := tellAll(order{Do: "spread stop"}); err != nil {
		return nil, err
	}
	return values, tellAll(order{Do: "pod report"}) // so that the recorded terms do not pile up
}

// costOfEach adds the cost of an event to values, divided by the growth of one of the pods' counters.
func (c *spreadCase) costOfEach(ctx context.Context, values map[string]float64, name, counter string, event func() error) error {
	grown, err := c.growthDuring(ctx, event)
	if err != nil {
		return err
	}
	values[name+"s"] = grown[counter]
	values[name+"_kb"] = grown["allocated_bytes"] / 1e3 / grown[counter]
	if spent, ok := grown["cpu_s"]; ok { // only Linux reports it
		values[name+"_cpu_us"] = spent * 1e6 / grown[counter]
	}
	return nil
}

// growthDuring returns by how much the counters of all pods together grow during an event.
func (c *spreadCase) growthDuring(ctx context.Context, event func() error) (map[string]float64, error) {
	before, err := c.pods.sum(ctx, order{Do: "spread cost"})
	if err != nil {
		return nil, err
	}
	if err := event(); err != nil {
		return nil, err
	}
	grown, err := c.pods.sum(ctx, order{Do: "spread cost"})
	for what := range grown {
		grown[what] -= before[what]
	}
	return grown, err
}

func (rs *rows) spreadCostFigures() (fs []figure) {
	own := slices.DeleteFunc(slices.Clone(rs.of(spreadCostJob)), func(r *row) bool { return r.System != quorumlockName })
	if len(own) < 2 {
		return nil
	}
	short, long := own[0], own[len(own)-1]
	for _, value := range spreadCostValues {
		rs.over(&fs, fmt.Sprintf("spread_%d_%s_vs_small", long.Locks, value),
			fmt.Sprintf("%s among %d keys, to %d keys", value, long.Locks, short.Locks),
			long.key(), value, short.key(), value, most(1.3))
	}
	return fs
}
