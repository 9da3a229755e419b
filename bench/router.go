package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"
)

// routerJob measures a forwarded request beside a hop through a plain ReverseProxy, and a local request beside the bare handler.
const routerJob = "router"

// The requests are for the keys of the pod ownerPod. The pod frontPod forwards them.
const (
	frontPod = 1
	ownerPod = 2
)

type routerPlan struct {
	keys, callers []int
	bodies        []int // in bytes
	rounds        int
	turn          time.Duration
	quiet         time.Duration // see awaitQuiet
	calls         int           // in a turn without sockets
}

func fullRouterPlan() routerPlan {
	return routerPlan{
		keys: []int{300, 100_000}, callers: []int{1, 64}, bodies: []int{200, 256 << 10},
		rounds: 15, turn: 150 * time.Millisecond, quiet: 5 * time.Second, calls: 20_000,
	}
}

func shortRouterPlan() routerPlan {
	p := fullRouterPlan()
	p.keys = []int{300, 10_000}
	p.rounds = 3
	return p
}

// A routerCase is a spread on two pods, each with a router.
type routerCase struct {
	*spreadCase
	web    map[uint64]string
	owned  []string // the keys of ownerPod
	client *http.Client
}

// A comparison is two ways from a caller to the handler of ownerPod. Both begin at the same pod.
type comparison struct {
	name      string
	pod       uint64
	otherPath string // the first way is routedPath
}

var (
	forwarded = comparison{name: "forwarded", pod: frontPod, otherPath: plainPath}
	local     = comparison{name: "local", pod: ownerPod, otherPath: directPath}
)

// The rows of this job that have no body.
const (
	withoutSockets = "local, without sockets"
	routerMemory   = "memory"
)

func (c comparison) where(bodyBytes int) string {
	return fmt.Sprintf("%s, %d bytes", c.name, bodyBytes)
}

func (b *bench) routeRequests(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	for _, keys := range b.plan.router.keys {
		c := &routerCase{spreadCase: &spreadCase{bench: b, system: spreadName, size: spreadSize{pods: 2, keys: keys}}}
		if err := c.run(ctx); err != nil {
			b.miss(routerJob, quorumlockName, fmt.Errorf("%s: %w", c.size, err))
		}
	}
}

func (c *routerCase) run(ctx context.Context) (err error) {
	p := c.bench.plan.router
	if c.pods, err = c.bench.treeIn(fmt.Sprint(routerJob, "-", c.size.keys)).newPodSet(noKeysName, c.size); err != nil {
		return err
	}
	defer c.pods.end()
	if err := c.start(ctx); err != nil {
		return err
	}
	c.client = &http.Client{Transport: keepAliveTransport(slices.Max(p.callers))}
	defer c.client.CloseIdleConnections()
	for _, callers := range p.callers {
		for _, size := range p.bodies {
			for _, ways := range []comparison{forwarded, local} {
				if err := c.compare(ctx, ways, callers, make([]byte, size)); err != nil {
					return fmt.Errorf("%s: %w", ways.where(size), err)
				}
			}
		}
		if err := c.callWithoutSockets(ctx, callers); err != nil {
			return err
		}
	}
	r, err := c.pods.child[frontPod].ask(ctx, order{Do: "router weigh"})
	if r.Values["bytes"] > 0 { // a few keys take less than the noise
		c.note(0, routerMemory, map[string]float64{"bytes_per_key": r.Values["bytes"] / float64(c.size.keys)})
	}
	return err
}

func (c *routerCase) note(callers int, where string, values map[string]float64) {
	c.bench.note(row{Job: routerJob, System: quorumlockName, Callers: callers, Locks: c.size.keys, Where: where, Values: values}, nil)
}

// start returns when the routers serve and the keys are at rest.
func (c *routerCase) start(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, eventLimit, fmt.Errorf("not at rest within %s", eventLimit))
	defer cancel()
	if c.web, err = initialMembers(c.size.pods); err != nil {
		return err
	}
	if err := c.pods.add(ctx, c.size.pods); err != nil {
		return err
	}
	if _, err := c.pods.askAll(ctx, func(id uint64) order {
		return order{Do: "router serve", Web: c.web[id], Where: c.web[ownerPod], Callers: slices.Max(c.bench.plan.router.callers)}
	}); err != nil {
		return err
	}
	if _, err := c.pods.sum(ctx, order{Do: "spread start", Name: tenantPrefix, Locks: c.size.keys}); err != nil {
		return err
	}
	if _, err := c.awaitRest(ctx); err != nil {
		return err
	}
	if err := errors.Join(c.awaitQuiet(ctx), c.pods.collect(ctx)); err != nil {
		return err
	}
	if c.owned = c.pods.history.running()[ownerPod]; len(c.owned) == 0 {
		return errors.New("one pod has all keys")
	}
	return nil
}

// awaitQuiet waits until the pods use little CPU time. With many keys, they stay busy for a while after the last has started.
func (c *routerCase) awaitQuiet(ctx context.Context) error {
	const quietBelow = 20 // percent of a core
	for window := c.bench.plan.router.quiet; window > 0; {
		got, err := c.pods.sum(ctx, order{Do: "pod idle", For: window})
		if err != nil || got["cpu_percent"] < quietBelow {
			return err
		}
	}
	return nil
}

func (c *routerCase) anyKey() string { return c.owned[rand.IntN(len(c.owned))] }

// compare takes pairs of short turns, so that both ways see the same drift of the machine. Each pair is a round of the row.
func (c *routerCase) compare(ctx context.Context, ways comparison, callers int, body []byte) error {
	paths := []string{routedPath, ways.otherPath}
	for round := range 1 + c.bench.plan.router.rounds {
		values := make(map[string]float64)
		for _, path := range paths {
			if err := c.turn(ctx, values, ways.pod, path, callers, body); err != nil {
				return err
			}
		}
		slices.Reverse(paths)
		for _, cost := range []string{"cpu_us", "p50_ms"} {
			if other, ok := values[ways.otherPath[1:]+"_"+cost]; ok {
				values[cost+"_ratio"] = values["routed_"+cost] / other
			}
		}
		if round > 0 { // the first opens the connections
			c.note(callers, ways.where(len(body)), values)
		}
	}
	return nil
}

// turn sends requests to a pod. It adds their latency to values, and what each has cost both pods, under the name of the path.
func (c *routerCase) turn(ctx context.Context, values map[string]float64, pod uint64, path string, callers int, body []byte) error {
	times := make([][]time.Duration, callers)
	grown, err := c.growthDuring(ctx, func() error {
		end := time.Now().Add(c.bench.plan.router.turn)
		_, err := timeCallers(callers, func(caller int) error {
			for len(times[caller]) == 0 || time.Now().Before(end) {
				began := time.Now()
				if err := c.post(ctx, "http://"+c.web[pod]+path+"?"+c.anyKey(), body); err != nil {
					return err
				}
				times[caller] = append(times[caller], time.Since(began))
			}
			return nil
		})
		return err
	})
	if err != nil {
		return err
	}
	all, name := slices.Concat(times...), path[1:]
	spread(values, name+"_", all)
	values[name+"_kb"] = grown["allocated_bytes"] / 1e3 / float64(len(all))
	if spent, ok := grown["cpu_s"]; ok { // only Linux reports it
		values[name+"_cpu_us"] = spent * 1e6 / float64(len(all))
	}
	return nil
}

// post sends a request, and checks that ownerPod has read all of it.
func (c *routerCase) post(ctx context.Context, url string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if want := receipt(c.web[ownerPod], len(body)); err == nil && string(got) != want {
		return fmt.Errorf("%s: got %s with %q, but want %q", url, resp.Status, got, want)
	}
	return err
}

func (c *routerCase) callWithoutSockets(ctx context.Context, callers int) error {
	keys := make([]string, c.bench.plan.router.calls)
	for range c.bench.plan.router.rounds {
		for i := range keys {
			keys[i] = c.anyKey()
		}
		profile := c.bench.profileNamed(routerJob, "local", fmt.Sprint(c.size.keys), fmt.Sprint(callers))
		r, err := c.pods.child[ownerPod].ask(ctx, order{Do: "router call", Names: keys, Callers: callers, Profile: profile})
		if err != nil {
			return err
		}
		c.note(callers, withoutSockets, r.Values)
	}
	return nil
}
