package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// serviceJob measures a service in which many processes lock through a few replicas: 1,200 clients that hold two
// million locks and make 18,000 acquires and releases a second, at moments of their own.
const serviceJob = "service"

// mixJob is the part of serviceJob that tuning needs, with shorter offers. Its rows are those of serviceJob.
const mixJob = "mix"

// Processes of this job, as startSystem knows them.
const (
	clientsName     = "clients"           // full of quorumlock's clients
	connectionsName = "redis-connections" // full of Redis's clients, with a connection each
	redisServerName = "redis-server"      // the Redis of those
)

const (
	// wantOperations is how many acquires and releases a second the goals speak of, and wantClients how many clients.
	wantOperations = 18_000
	wantClients    = 1200
	wantP99        = 15 // ms
	wantFastP99    = 3
	// wantVacancyMs is how long a fast name may be unavailable after its slot's owner was killed.
	wantVacancyMs = 5000
	// wantDone is the share of a load that must be done in its window. Calls in flight at either end blur it.
	wantDone = 0.99
	// sustainedShare is the same for a rate to count as sustained.
	sustainedShare = 0.95
	// fastShare is which part of the operations of the mix is for names of the fast tier.
	fastShare = 0.7
)

// What happens while the load is offered.
const (
	undisturbed     = "nobody dies"
	leaderDies      = "the leader dies"
	gatewayDies     = "the follower with most links dies"
	ownerDies       = "the owner of the fast tier dies"
	overloadedTwice = "twice the sustained rate"
	moreConnect     = "as many clients again connect at once"
)

// deathEvents are those in which a replica is killed, in the order in which they happen.
var deathEvents = []string{leaderDies, ownerDies, gatewayDies}

// Rows without an offered load.
const (
	clientsAtRest = "at rest"
	restAfterMix  = "at rest after the mix"
	firstUse      = "first use of the fast tier"
	allConnect    = "all connect at once"
	highestRates  = "highest rates of the mix"
)

func (b *bench) service(ctx context.Context) {
	b.redisConnections(ctx, serviceJob, amount{rate: b.plan.rate}, b.plan.strictPart()) // first: the other rows are compared with it
	for _, name := range b.systems {
		if name == quorumlockName {
			continue
		}
		c, err := b.launch(ctx, name, serviceJob+"-"+name, order{})
		if err == nil {
			_, err = b.steady(ctx, stage{nil, crowd{c}, row{System: name, Callers: b.plan.clients}}, amount{rate: b.plan.rate})
			c.end()
		}
		if err != nil {
			b.miss(serviceJob, name, err)
		}
	}
	if !b.has(quorumlockName) {
		return
	}
	if err := b.bareTrips(ctx); err != nil {
		b.miss(serviceJob, tripsName, err)
	}
	b.servicePhase(ctx, serviceJob, "rates", func(ctx context.Context, c *cluster) error { return b.serviceRates(ctx, c, true) })
	b.servicePhase(ctx, serviceJob, "deaths", b.serviceDeaths)
	b.servicePhase(ctx, serviceJob, "idle", func(ctx context.Context, c *cluster) error {
		clients, _, err := b.idleClients(ctx, c, b.plan.moreClients)
		clients.end()
		return err
	})
}

func (b *bench) mix(ctx context.Context) {
	defer func(p plan) { b.plan = p }(b.plan)
	b.plan.offer, b.plan.idle = b.plan.mixOffer, min(b.plan.idle, 2*time.Second)
	b.redisConnections(ctx, serviceJob, amount{rate: b.plan.rate}, b.plan.strictPart())
	if b.has(quorumlockName) {
		b.servicePhase(ctx, serviceJob, "rates", func(ctx context.Context, c *cluster) error { return b.serviceRates(ctx, c, false) })
	}
}

// redisConnections offers each load in turn to one Redis with a connection for each client.
func (b *bench) redisConnections(ctx context.Context, job string, loads ...amount) {
	if !b.has(rueidisName) && !b.has(goredisName) {
		return
	}
	measure := func() error {
		c, err := b.startRedisServer(ctx)
		if err != nil {
			return err
		}
		defer c.end()
		clients, err := b.gather(ctx, c, connectionsName, connectionsName, b.plan.clients)
		if err != nil {
			return err
		}
		defer clients.end()
		s := stage{c, clients, row{Job: job, System: connectionsName, Callers: b.plan.clients}}
		for _, a := range loads {
			if _, err := b.steady(ctx, s, a); err != nil {
				return err
			}
		}
		return nil
	}
	if err := measure(); err != nil {
		b.miss(job, connectionsName, err)
	}
}

// startRedisServer starts a Redis for callers in other processes.
func (b *bench) startRedisServer(ctx context.Context) (*cluster, error) {
	web, err := initialMembers(1)
	if err != nil {
		return nil, err
	}
	server, err := b.launch(ctx, redisServerName, redisServerName, order{Web: web[1]})
	if err != nil {
		return nil, err
	}
	return &cluster{web: web, child: map[uint64]*child{1: server}}, nil
}

// startServingCluster starts replicas for callers in other processes.
func (b *bench) startServingCluster(ctx context.Context, name string) (*cluster, error) {
	web, err := initialMembers(replicas)
	if err != nil {
		return nil, err
	}
	return b.startCluster(ctx, name, web)
}

// servicePhase runs a part of a job on a new cluster. A used one may have collapsed, and frees the locks of its
// former clients between a baseline and the next reading, which makes costs negative.
func (b *bench) servicePhase(ctx context.Context, job, name string, run func(context.Context, *cluster) error) {
	const limit = 5 * time.Minute
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not done within %s", limit))
	defer cancel()
	c, err := b.startServingCluster(ctx, job+"-"+name)
	if err == nil {
		defer c.end()
		err = run(ctx, c)
	}
	if err != nil {
		b.miss(job, quorumlockName, fmt.Errorf("%s: %w", name, err))
	}
}

// serviceRates measures clients at rest, under the strict load, under the mix of both tiers, and at rest again.
func (b *bench) serviceRates(ctx context.Context, c *cluster, withStress bool) error {
	clients, empty, err := b.idleClients(ctx, c, b.plan.clients)
	defer clients.end()
	if err != nil {
		return err
	}
	s := stage{c, clients, row{Job: serviceJob, System: quorumlockName, Callers: b.plan.clients, Locks: b.plan.kept}}
	if _, err := clients.ask(ctx, order{Do: "keep", Locks: s.row.Locks}); err != nil {
		return err
	}
	if _, err := b.steady(ctx, s, b.plan.strictPart()); err != nil {
		return err
	}
	if err := b.atOnce(ctx, s, firstUse, order{Do: "first use"}); err != nil {
		return err
	}
	if err := b.warmUp(ctx, s); err != nil {
		return err
	}
	sustained, err := b.risingMix(ctx, s)
	if err != nil {
		return err
	}
	if err := b.restAfterMix(ctx, s, empty); err != nil || !withStress {
		return err
	}
	if sustained.rate == 0 {
		return errors.New("no rate of the mix was sustained, so none can be doubled")
	}
	return b.stress(ctx, s, sustained)
}

// warmUp has the clients use fast locks until they have moved to the owner of that tier, as in a service that has run for a while.
func (b *bench) warmUp(ctx context.Context, s stage) error {
	_, err := s.clients.ask(ctx, order{Do: "offer", Callers: s.row.Callers, Rate: b.plan.rate / 3, Fast: 1, At: soon(), For: b.plan.warmUp})
	return err
}

// atOnce has all clients do the same at the same moment, and notes how long each took.
func (b *bench) atOnce(ctx context.Context, s stage, where string, o order) error {
	o.Callers, o.At = s.row.Callers, soon()
	got, err := s.clients.ask(ctx, o)
	if err != nil {
		return fmt.Errorf("%s: %w", where, err)
	}
	r := s.row
	r.Job, r.Where, r.Values, r.Note = serviceJob, where, got.Values, got.Text
	r.Values["all_s"] = slices.Max(got.Times).Seconds()
	spread(r.Values, "", got.Times)
	b.note(r, nil)
	return nil
}

// risingMix offers the mix at rising rates, and returns the highest that was sustained. It stops at a collapse, whose
// aftermath any later row would measure, and beyond the rate of the goals at the first that is not sustained.
func (b *bench) risingMix(ctx context.Context, s stage) (sustained amount, _ error) {
	r := s.row
	r.Where, r.Values = highestRates, map[string]float64{"quick_per_s": 0, "sustained_per_s": 0}
	for _, rate := range slices.Sorted(slices.Values(b.plan.rates)) {
		a := amount{rate, fastShare}
		got, err := b.steady(ctx, s, a)
		if err != nil {
			return sustained, err
		}
		if got.quick {
			r.Values["quick_per_s"] = rate
		}
		if got.sustained {
			sustained, r.Values["sustained_per_s"] = a, rate
			r.Values["peak_per_s"], _ = b.rows.value(key{serviceJob, r.System, r.Callers, r.Locks, a.during(undisturbed)}, "operations_per_s")
		}
		if got.collapsed || !got.sustained && rate >= b.plan.rate {
			break
		}
	}
	b.note(r, nil)
	return sustained, nil
}

// restAfterMix measures what clients that have used both tiers cost the replicas while they ask for nothing.
func (b *bench) restAfterMix(ctx context.Context, s stage, empty map[string]float64) error {
	after, err := s.servers.sum(ctx, order{Do: "burden", Warm: b.plan.idle / 4, For: b.plan.idle,
		Profile: b.profile(quorumlockName, "replica", amount{}, restAfterMix)})
	if err != nil {
		return err
	}
	r := s.row
	r.Where, r.Values = restAfterMix, map[string]float64{
		"cpu_percent_total":      reading(after, "cpu_percent"),
		"cpu_percent":            growth(empty, after, "cpu_percent"),
		"entries_per_s":          reading(after, "entries_per_s") / replicas,
		"descriptors_per_client": growth(empty, after, "descriptors") / float64(r.Callers),
		"links":                  growth(empty, after, "links"),
	}
	b.note(r, nil)
	return nil
}

// idleClients connects clients, and measures what they cost the replicas while they ask for nothing. It returns
// the readings of the empty cluster too.
func (b *bench) idleClients(ctx context.Context, c *cluster, n int) (crowd, map[string]float64, error) {
	burden := func(profile string) (map[string]float64, error) {
		sum, err1 := c.sum(ctx, order{Do: "burden", Warm: b.plan.idle / 4, For: b.plan.idle / 2, Profile: profile})
		weight, err2 := c.sum(ctx, order{Do: "weigh"})
		maps.Copy(sum, weight)
		return sum, errors.Join(err1, err2)
	}
	if err := c.settle(ctx); err != nil {
		return nil, nil, err
	}
	before, err := burden("")
	if err != nil {
		return nil, nil, err
	}
	clients, err := b.gather(ctx, c, clientsName, fmt.Sprint("clients", n, "-"), n)
	if err != nil {
		return nil, nil, err
	}
	after, err := burden(b.profile(quorumlockName, fmt.Sprintf("replica-%d-clients", n), amount{}, undisturbed))
	if err != nil {
		return clients, before, err
	}
	own, err := clients.ask(ctx, order{Do: "weigh clients"})
	values := map[string]float64{
		"cpu_percent_total":        reading(after, "cpu_percent"),
		"entries_per_s":            growth(before, after, "entries_per_s") / replicas, // all count the same
		"bytes_per_client":         memoryGrowth(before, after) / float64(n),
		"bytes_in_its_own_process": own.Values["bytes"] / float64(n),
		"links":                    growth(before, after, "links"),
	}
	if n >= wantClients { // fewer cost less than the noise of the baseline
		values["cpu_percent"] = growth(before, after, "cpu_percent")
	}
	b.note(row{Job: serviceJob, System: quorumlockName, Callers: n, Where: clientsAtRest, Values: values}, err)
	return clients, before, err
}

// memoryGrowth returns by how many bytes heaps and stacks grew between two readings.
func memoryGrowth(before, after map[string]float64) float64 {
	return growth(before, after, "heap_bytes") + growth(before, after, "stack_bytes")
}

// sum gives every replica an order, and adds up what they say. It also reports the processor time of the busiest.
func (c *cluster) sum(ctx context.Context, o order) (map[string]float64, error) {
	got, err := c.askAll(ctx, func(id uint64) order { return o.profiled(id) })
	sum := make(map[string]float64)
	for _, values := range got {
		for name, v := range values {
			sum[name] += v
		}
		if percent, ok := values["cpu_percent"]; ok {
			sum["busiest_cpu_percent"] = max(sum["busiest_cpu_percent"], percent)
		}
	}
	return sum, err
}
