package main

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// headlineJobs are the jobs that -baseline compares, by name.
var headlineJobs = map[string]headlineJob{
	pairsJob:      (*bench).pairsHeadlines,
	latencyJob:    (*bench).latencyHeadlines,
	contendedJob:  (*bench).contendedHeadlines,
	listingJob:    (*bench).readHeadlines,
	processesJob:  (*bench).leaderDeathHeadlines,
	instancesJob:  (*bench).instanceHeadlines,
	serviceJob:    (*bench).clientHeadlines,
	mixJob:        (*bench).clientHeadlines,
	burstJob:      (*bench).burstHeadlines,
	zonesJob:      (*bench).zoneHeadlines,
	spreadCostJob: (*bench).spreadCostHeadlines,
}

var (
	pairRate      = comparedValue{name: "pairs_per_s"}
	medianLatency = comparedValue{name: "p50_ms", suffix: "_p50"}
)

// shortTurn returns an order with the times of one of many short turns.
func (p *plan) shortTurn(o order) order {
	o.Warm = p.baselineTurn/3 + time.Duration(o.Callers)*50*time.Microsecond
	o.For = p.baselineTurn
	if o.Callers >= goalCallers { // so many callers move in waves
		o.For *= 2
	}
	return o
}

// oneProcess starts a cluster whose replicas share a process, and returns a function that makes the turn for an order.
func (b *bench) oneProcess(ctx context.Context, o order) (turnOf func(order) turnFunc, end func(), err error) {
	c, err := b.launch(ctx, quorumlockName, quorumlockName, o)
	if err != nil {
		return nil, func() {}, err
	}
	turnOf = func(o order) turnFunc {
		return func(ctx context.Context) (map[string]float64, error) {
			got, err := c.ask(ctx, o)
			spread(got.Values, "", got.Times) // only an offer leaves the percentiles to its parent
			return got.Values, err
		}
	}
	return turnOf, c.end, nil
}

func (b *bench) pairsHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	turnOf, end, err := b.oneProcess(ctx, order{})
	if err != nil {
		return nil, end, err
	}
	for _, callers := range []int{fewCallers, goalCallers} {
		turns = append(turns, headline{
			name: fmt.Sprint("pairs_", callers), what: fmt.Sprintf("%d callers with an fsync", callers),
			row: row{Job: pairsJob, Callers: callers, Where: everywhere}, values: []comparedValue{pairRate},
			turn: turnOf(b.plan.shortTurn(order{Do: "pairs", Where: everywhere, Callers: callers})),
		})
	}
	return turns, end, nil
}

func (b *bench) latencyHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	turnOf, end, err := b.oneProcess(ctx, order{})
	if err != nil {
		return nil, end, err
	}
	for _, where := range []string{atLeader, atFollower} {
		turns = append(turns, headline{
			name: "one_caller_" + where, what: "one caller at the " + where + " with an fsync",
			row: row{Job: latencyJob, Callers: 1, Where: where}, values: []comparedValue{medianLatency},
			turn: turnOf(b.plan.shortTurn(order{Do: "latency", Where: where})),
		})
	}
	return turns, end, nil
}

func (b *bench) contendedHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	turnOf, end, err := b.oneProcess(ctx, order{})
	if err != nil {
		return nil, end, err
	}
	return []headline{{
		name: "handoffs", what: fmt.Sprintf("%d waiters with an fsync", waiters),
		row: row{Job: contendedJob, Callers: waiters, Where: everywhere}, values: []comparedValue{{name: "handoffs_per_s"}, medianLatency},
		turn: turnOf(b.plan.shortTurn(order{Do: "contended"})),
	}}, end, nil
}

func (b *bench) zoneHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	turnOf, end, err := b.oneProcess(ctx, order{Delay: zoneRoundTrip})
	if err != nil {
		return nil, end, err
	}
	for _, where := range []string{atLeader, atFollower} {
		place := zonePlace(where, b.plan.zoneRate)
		turns = append(turns, headline{
			name: "zones_" + where, what: "at the " + place,
			row: row{Job: zonesJob, Where: place}, values: []comparedValue{medianLatency},
			rounds: 9, // the delay leaves little room for noise
			turn:   turnOf(b.plan.shortTurn(order{Do: "offer", Where: where, Callers: fewCallers, Rate: 2 * b.plan.zoneRate})),
		})
	}
	return turns, end, nil
}

// clientHeadlines offers a strict load, and then the mix. Each runs beside the idle clients of the other tree.
func (b *bench) clientHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	servers, err := b.startServingCluster(ctx, serviceJob)
	if err != nil {
		return nil, func() {}, err
	}
	clients, err := b.gather(ctx, servers, clientsName, clientsName, b.plan.clients)
	end = func() {
		clients.end()
		servers.end()
	}
	if err == nil {
		_, err = clients.ask(ctx, order{Do: "keep", Locks: b.plan.clients})
	}
	s := stage{servers, clients, row{Job: serviceJob, System: quorumlockName, Callers: b.plan.clients, Locks: b.plan.clients}}
	cpu := comparedValue{name: "us_per_operation", suffix: "_cpu"}
	strict := b.offerHeadline("clients", s, amount{rate: b.plan.strictPart().rate / 2}, 3*b.plan.baselineTurn, medianLatency, cpu)

	// A p99 needs longer turns than a median. An overloaded tree takes long to finish each turn at the full rate.
	light := b.offerHeadline("mix_light", s, amount{b.plan.rate / 4, fastShare}, b.plan.mixOffer, cpu,
		comparedValue{name: "p99_ms", suffix: "_strict_p99", goal: most(0.55)}, comparedValue{name: "fast_p99_ms", suffix: "_fast_p99", goal: most(0.3)})
	full := b.offerHeadline("mix_full", s, amount{b.plan.rate, fastShare}, b.plan.mixOffer, cpu, comparedValue{name: "done_share", suffix: "_done"})
	light.rounds, full.rounds = 11, 3

	warmUp, offerLight := sync.OnceValue(func() error { return b.warmUp(ctx, s) }), light.turn
	light.turn = func(ctx context.Context) (map[string]float64, error) {
		if err := warmUp(); err != nil {
			return nil, err
		}
		return offerLight(ctx)
	}
	return []headline{strict, light, full}, end, err
}

func (b *bench) offerHeadline(name string, s stage, load amount, length time.Duration, values ...comparedValue) headline {
	r := s.row
	r.Where = load.during(undisturbed)
	fast := r.key()
	fast.where = ofFast + r.Where
	return headline{
		name: name, what: fmt.Sprintf("%d clients at %v", b.plan.clients, load), row: r, values: values,
		turn: func(ctx context.Context) (map[string]float64, error) {
			b.rows = rows{}
			if _, err := b.offered(ctx, s, trial{amount: load, event: undisturbed, length: length}); err != nil {
				return nil, err
			}
			got := b.rows.find(r.key()).Values
			if p99, ok := b.rows.value(fast, "p99_ms"); ok {
				got["fast_p99_ms"] = p99
			}
			return got, nil
		},
	}
}

func (b *bench) instanceHeadlines(ctx context.Context) (turns []headline, end func(), err error) {
	d := newDeployment(discoverName)
	if err := b.deploy(ctx, d, ""); err != nil {
		return nil, d.end, err
	}
	if err := d.join(ctx); err != nil {
		return nil, d.end, err
	}
	for _, where := range []string{atLeader, atFollower} {
		turns = append(turns, b.idleHeadline(d, where))
	}
	for _, callers := range b.plan.instanceWaiters {
		turns = append(turns, b.handOffHeadline(d, callers))
	}
	for _, t := range []tier{strictTier, fastTier} {
		turns = append(turns, b.loneCallerHeadline(d, t))
		for _, callers := range b.plan.instanceCallers {
			turns = append(turns, b.instancePairsHeadline(d, t, callers))
		}
	}
	return turns, d.end, nil
}

// ask gives an order to the process at a place.
func (d deployment) ask(ctx context.Context, where string, o order) (map[string]float64, error) {
	at, err := d.places(ctx)
	if err != nil {
		return nil, err
	}
	o.ID = at[where]
	got, err := d.child[o.ID].ask(ctx, o)
	return got.Values, err
}

func (b *bench) idleHeadline(d deployment, where string) headline {
	cpu := comparedValue{name: "cpu_percent"}
	if where == atFollower {
		cpu.goal = most(0.5)
	}
	return headline{
		name: "instances_idle_" + where + "_cpu", what: "an idle " + where + " with Discover",
		row: row{Job: instancesJob, Where: "idle, " + where}, values: []comparedValue{cpu},
		rounds: 15, isIdle: true,
		turn: func(ctx context.Context) (map[string]float64, error) {
			return d.ask(ctx, where, order{Do: "burden", For: b.plan.idle * 2 / 5})
		},
	}
}

func (b *bench) handOffHeadline(d deployment, callers int) headline {
	return headline{
		name: fmt.Sprint("instances_handoffs_", callers), what: fmt.Sprintf("%d waiters in five processes with Discover", callers),
		row: handOffRow(callers), values: []comparedValue{{name: "handoffs_per_s"}},
		turn: func(ctx context.Context) (map[string]float64, error) {
			return d.handOffs(ctx, b.plan.shortTurn(order{Callers: callers}))
		},
	}
}

func (b *bench) loneCallerHeadline(d deployment, t tier) headline {
	return headline{
		name: "instances_" + t.name + "_1", what: "one " + t.name + " caller at the leader with Discover",
		row: row{Job: instancesJob, Callers: 1, Where: t.name + ", " + atLeader}, values: []comparedValue{pairRate},
		turn: func(ctx context.Context) (map[string]float64, error) {
			return d.ask(ctx, atLeader, b.plan.shortTurn(order{Do: "own pairs", Name: t.prefix, Callers: 1}))
		},
	}
}

func (b *bench) instancePairsHeadline(d deployment, t tier, callers int) headline {
	rate := pairRate
	if t == strictTier {
		rate.goal = least(0.95)
	}
	return headline{
		name: fmt.Sprintf("instances_%s_%d", t.name, callers), what: fmt.Sprintf("%d %s callers in five processes with Discover", callers, t.name),
		row: row{Job: instancesJob, Callers: callers, Where: t.name + ", " + everywhere}, values: []comparedValue{rate},
		turn: func(ctx context.Context) (map[string]float64, error) {
			return d.pairs(ctx, b.plan.shortTurn(order{Name: t.prefix, Callers: callers}))
		},
	}
}
