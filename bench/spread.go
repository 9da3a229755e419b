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
)

// spreadJob measures election.Spread beside one election.Run for each key, in pods with Discover and default timeouts.
const spreadJob = "spread"

// The systems of this job.
const (
	spreadName = "quorumlock-spread"
	runsName   = "quorumlock-run-each"
	noKeysName = "quorumlock-no-keys" // pods that never lock, for the idle figures and the memory
)

// The events of this job, and the rows that are measured between them.
const (
	firstStart    = "cold start"
	rollingUpdate = "rolling update"
	failover      = "failover"
	atRest        = "at rest"
	atNonVoter    = "non-voter"
)

// eventLimit leaves the longest update the time to become even.
const eventLimit = 150 * time.Second

type spreadSize struct {
	pods, keys int
	// overlap runs both systems at once, which saves time where they leave the machine nearly idle.
	overlap bool
}

type spreadPlan struct {
	sizes    []spreadSize  // the goals compare the last with the first
	quiet    time.Duration // from the cold start to the idle measurement
	idle     time.Duration
	minReady time.Duration // from a new pod's readiness until an old pod is deleted and the next new pod starts
	preStop  time.Duration // from the deletion of a pod until it is told to stop
	balance  time.Duration // how long a spread may take to become even
}

// fullSpreadPlan has the timing of examples/kubernetes/deployment.yaml. The idle measurement begins when all members are
// established, and includes two calls for the list of keys.
func fullSpreadPlan() spreadPlan {
	return spreadPlan{
		sizes: []spreadSize{{pods: 3, keys: 1000, overlap: true}, {pods: 30, keys: 10_000}},
		quiet: 33 * time.Second, idle: 20 * time.Second, minReady: 15 * time.Second, preStop: 5 * time.Second, balance: time.Minute,
	}
}

func shortSpreadPlan() spreadPlan {
	p := fullSpreadPlan()
	p.sizes = p.sizes[:1]
	return p
}

func (b *bench) spreadKeys(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	for _, size := range b.plan.spread.sizes {
		cases := []*spreadCase{{bench: b, system: spreadName, size: size}, {bench: b, system: runsName, size: size}}
		var running sync.WaitGroup
		for _, c := range cases {
			running.Go(func() { c.err = c.run(ctx) })
			if !size.overlap {
				running.Wait()
			}
		}
		running.Wait()
		for _, c := range cases {
			for _, r := range c.rows {
				b.note(r, nil)
			}
			if c.err != nil {
				first, _, _ := strings.Cut(c.err.Error(), "\n") // the other pods mostly say the same
				b.miss(spreadJob, c.system, fmt.Errorf("%s: %s", size, first))
			}
		}
	}
}

// A spreadCase takes one system of one size through all events.
type spreadCase struct {
	bench  *bench
	system string
	size   spreadSize
	pods   *podSet
	rows   []row
	err    error

	killedRole string // the death of the Raft leader adds an election to the pauses
}

func (c *spreadCase) run(ctx context.Context) (err error) {
	if c.pods, err = c.bench.newPodSet(c.system, c.size); err != nil {
		return err
	}
	defer c.pods.end()
	if err := c.event(ctx, firstStart, c.start); err != nil {
		return err
	}
	if c.system == spreadName {
		if err := c.idleBesideNoKeys(ctx); err != nil {
			return fmt.Errorf("idle: %w", err)
		}
	}
	if err := c.weigh(ctx, c.pods); err != nil {
		return err
	}
	if err := c.event(ctx, rollingUpdate, c.update); err != nil {
		return err
	}
	return c.event(ctx, failover, c.killBusiest)
}

func (c *spreadCase) note(system, where, note string, values map[string]float64) {
	c.rows = append(c.rows, row{Job: spreadJob, System: system, Callers: c.size.pods, Locks: c.size.keys, Where: where, Note: note, Values: values})
}

// event measures from the start of cause until the keys have come to rest.
func (c *spreadCase) event(ctx context.Context, name string, cause func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, eventLimit, fmt.Errorf("not at rest within %s", eventLimit))
	defer cancel()
	began := time.Now()
	before := c.pods.totals()
	if err := cause(ctx); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	counts, err := c.awaitRest(ctx)
	if err = errors.Join(err, c.pods.collect(ctx)); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	c.noteEvent(name, began, before, counts)
	return nil
}

// noteEvent notes the row of an event that has just ended. before has the totals at its start, and counts the keys on each pod.
func (c *spreadCase) noteEvent(name string, began time.Time, before map[string]float64, counts []int) {
	after := c.pods.totals()
	keys := float64(c.size.keys)
	values := map[string]float64{
		"took_s":           time.Since(began).Seconds(),
		"entries":          growth(before, after, "applied"),
		"entries_per_key":  growth(before, after, "applied") / keys,
		"commands_per_key": growth(before, after, "commands") / keys,
		"keys_difference":  float64(slices.Max(counts) - slices.Min(counts)),
	}
	if spent := after["cpu_s"] - before["cpu_s"]; spent > 0 {
		values["cpu_s"] = spent
	}
	moves := c.pods.history.since(began)
	values["terms_per_key"] = float64(moves.terms) / keys
	values["overlapping_terms"] = float64(moves.overlaps)
	if len(moves.pauses) > 0 {
		spread(values, "pause_", moves.pauses)
		values["pause_max_ms"] = ms(slices.Max(moves.pauses))
	}
	note := "keys on each pod: " + describeCounts(counts)
	if name == failover {
		note += "; the killed pod was a Raft " + c.killedRole
	}
	c.note(c.system, name, note, values)
}

// awaitRest waits until every key runs. It gives a spread some time to become even, too. It returns the keys on each pod.
func (c *spreadCase) awaitRest(ctx context.Context) ([]int, error) {
	return c.awaitKeys(ctx, c.bench.plan.spread.balance)
}

// awaitKeys is awaitRest with the time that a spread gets to become even.
func (c *spreadCase) awaitKeys(ctx context.Context, balance time.Duration) ([]int, error) {
	const interval = 250 * time.Millisecond // seldom enough to leave the processors to the pods
	evenBy := time.Now().Add(balance)
	for {
		leading, err := c.pods.leading(ctx)
		if err != nil {
			return nil, err
		}
		counts := slices.Collect(maps.Values(leading))
		total := 0
		for _, n := range counts {
			total += n
		}
		isEven := slices.Max(counts)-slices.Min(counts) <= 1
		mayStillMove := c.system == spreadName && !isEven && time.Now().Before(evenBy)
		if total == c.size.keys && !mayStillMove {
			return counts, nil
		}
		wait(ctx, interval)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%d keys run: %w", total, context.Cause(ctx))
		}
	}
}

func (c *spreadCase) start(ctx context.Context) error { return c.pods.add(ctx, c.size.pods) }

// update replaces all pods as a Deployment does with the default maxSurge: a quarter of them at a time, rounded up.
// A deleted pod does not count against that surge, so the next new pods start during its preStop hook.
func (c *spreadCase) update(ctx context.Context) error {
	p := c.bench.plan.spread
	waves := slices.Collect(slices.Chunk(slices.Sorted(maps.Keys(c.pods.child)), (c.size.pods+3)/4))
	var stops []func() error
	var err error
	for _, old := range waves {
		if err = c.pods.add(ctx, len(old)); err != nil {
			break
		}
		wait(ctx, p.minReady)
		stops = append(stops, c.pods.deleteAfter(ctx, old, p.preStop))
	}
	for _, stopped := range stops {
		err = errors.Join(err, stopped())
	}
	return err
}

// killBusiest kills the pod with the most keys. The pod stays in the discovery list, like one whose machine has died.
func (c *spreadCase) killBusiest(ctx context.Context) error {
	leading, err := c.pods.leading(ctx)
	if err != nil {
		return err
	}
	busiest := busiestOf(leading)
	c.killedRole = raftRole(c.pods.counters[busiest])
	c.pods.crash(busiest)
	return nil
}

func busiestOf(leading map[uint64]int) (pod uint64) {
	return slices.MaxFunc(slices.Sorted(maps.Keys(leading)), func(a, b uint64) int { return leading[a] - leading[b] })
}

// idleBesideNoKeys measures the idle pods and as many pods without keys in the same window, so that both see the same noise.
func (c *spreadCase) idleBesideNoKeys(ctx context.Context) error {
	p := c.bench.plan.spread
	from := time.Now().Add(p.quiet)
	noKeys, err := c.bench.newPodSet(noKeysName, c.size)
	if err != nil {
		return err
	}
	defer noKeys.end()
	if err := noKeys.add(ctx, c.size.pods); err != nil {
		return err
	}
	wait(ctx, time.Until(from))

	sets := []*podSet{c.pods, noKeys}
	got := make([]map[uint64]map[string]float64, len(sets))
	errs := make([]error, len(sets))
	var measuring sync.WaitGroup
	for i, set := range sets {
		profile := c.bench.profileNamed(spreadJob, set.system, "idle", fmt.Sprint(c.size.pods))
		measuring.Go(func() {
			got[i], errs[i] = set.askAll(ctx, func(id uint64) order {
				return order{Do: "pod idle", For: p.idle, Profile: profile}.profiled(id)
			})
		})
	}
	measuring.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for i, set := range sets {
		c.noteIdle(set.system, got[i])
	}
	return c.weigh(ctx, noKeys)
}

// noteIdle notes a row for the whole cluster, and one for each role, which gets the median of the pods in that role.
func (c *spreadCase) noteIdle(system string, got map[uint64]map[string]float64) {
	all := map[string]float64{"commands": 0, "entries_per_s": 0}
	for _, values := range got {
		all["commands"] += reading(values, "commands")
		role := raftRole(values)
		if role == atLeader {
			all["entries_per_s"] = reading(values, "entries_per_s")
		}
		if percent, ok := values["cpu_percent"]; ok {
			c.note(system, "idle, "+role, "", map[string]float64{"cpu_percent": percent})
		}
	}
	c.note(system, "idle", "", all)
}

func raftRole(counters map[string]float64) string {
	switch {
	case counters["leads"] == 1:
		return atLeader
	case counters["votes"] == 1:
		return atFollower
	}
	return atNonVoter
}

// weigh notes the live heap and the stacks of all pods together. It then begins the counts of the next event.
func (c *spreadCase) weigh(ctx context.Context, set *podSet) error {
	got, err := set.askAll(ctx, func(uint64) order { return order{Do: "weigh"} })
	if err != nil {
		return err
	}
	var bytes float64
	for _, values := range got {
		bytes += reading(values, "heap_bytes") + reading(values, "stack_bytes")
	}
	c.note(set.system, atRest, "", map[string]float64{"memory_mb": bytes / 1e6})
	return set.collect(ctx)
}
