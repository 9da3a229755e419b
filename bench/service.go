package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// serviceJob measures a service in which many processes lock through a few replicas: 1,200 clients that hold two
// million locks and make 18,000 acquires and releases a second, at moments of their own.
const serviceJob = "service"

// clientsName is a process full of clients, as startSystem knows it.
const clientsName = "clients"

const (
	// wantOperations is how many acquires and releases a second the goals speak of, and wantClients how many clients.
	wantOperations = 18_000
	wantClients    = 1200
	wantP99        = 15 // ms
	wantFastP99    = 3
	// wantDone is the share of a load that must be done in time. Calls in flight at the end do not count.
	wantDone = 0.95
	// fastShare is which part of the operations of the mix is for names of the fast tier.
	fastShare = 0.7
)

// What happens while the load is offered.
const (
	undisturbed   = "nobody dies"
	leaderDies    = "the leader dies"
	gatewayDies   = "the follower with most links dies"
	ownerDies     = "the follower with most slots dies"
	clientsAtRest = "at rest"
)

// An amount is a load that is offered.
type amount struct {
	rate float64 // operations a second
	fast float64 // which part of them is for names of the fast tier
}

func (a amount) String() string {
	if a.fast == 0 {
		return fmt.Sprintf("%.0f operations/s", a.rate)
	}
	return fmt.Sprintf("%.0f operations/s with %.0f %% fast ones", a.rate, 100*a.fast)
}

// ofFast begins where a row has only the operations of the fast tier.
const ofFast = "the fast ones of "

func (b *bench) service(ctx context.Context) {
	for _, name := range b.systems {
		if name == quorumlockName {
			continue
		}
		c, err := b.launch(ctx, name, serviceJob+"-"+name, order{})
		if err == nil {
			err = b.highestRate(ctx, nil, crowd{c}, row{System: name, Callers: b.plan.clients})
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
	b.servicePhase(ctx, "rates", b.serviceRates)
	b.servicePhase(ctx, "deaths", b.serviceDeaths)
	b.servicePhase(ctx, "idle", func(ctx context.Context, c *cluster) error {
		clients, err := b.idleClients(ctx, c, b.plan.moreClients)
		clients.end()
		return err
	})
}

// servicePhase runs a part of the job on a new cluster. A used one may have collapsed, and frees the locks of its
// former clients between a baseline and the next reading, which makes costs negative.
func (b *bench) servicePhase(ctx context.Context, name string, run func(context.Context, *cluster) error) {
	const limit = 5 * time.Minute
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not done within %s", limit))
	defer cancel()
	var c *cluster
	web, err := initialMembers(replicas)
	if err == nil {
		c, err = b.startCluster(ctx, serviceJob+"-"+name, web)
	}
	if err == nil {
		defer c.end()
		err = run(ctx, c)
	}
	if err != nil {
		b.miss(serviceJob, quorumlockName, fmt.Errorf("%s: %w", name, err))
	}
}

// serviceRates measures clients at rest, under the strict load, and under the mix of both tiers.
func (b *bench) serviceRates(ctx context.Context, c *cluster) error {
	clients, err := b.idleClients(ctx, c, b.plan.clients)
	defer clients.end()
	if err != nil {
		return err
	}
	r := row{System: quorumlockName, Callers: b.plan.clients, Locks: b.plan.kept}
	if _, err := clients.ask(ctx, order{Do: "keep", Locks: r.Locks}); err != nil {
		return err
	}
	if err := b.highestRate(ctx, c, clients, r); err != nil {
		return err
	}
	// The mix rises, and stops at a collapse: any later row would measure the aftermath.
	for _, rate := range slices.Sorted(slices.Values(b.plan.rates)) {
		got, err := b.offered(ctx, c, clients, r, amount{rate, fastShare}, undisturbed, b.plan.offer)
		if err != nil || got.collapsed {
			return err
		}
	}
	return nil
}

// serviceDeaths kills one replica after another under the lowest rate of the mix.
func (b *bench) serviceDeaths(ctx context.Context, c *cluster) error {
	clients, err := b.gather(ctx, c, clientsName, "clients-deaths-", b.plan.clients)
	if err != nil {
		return err
	}
	defer clients.end()
	r := row{System: quorumlockName, Callers: b.plan.clients, Locks: b.plan.kept}
	if _, err := clients.ask(ctx, order{Do: "keep", Locks: r.Locks}); err != nil {
		return err
	}
	for _, where := range []string{leaderDies, ownerDies, gatewayDies} {
		if err := b.offerWhile(ctx, c, clients, r, amount{slices.Min(b.plan.rates), fastShare}, where); err != nil {
			return fmt.Errorf("%s: %w", where, err)
		}
	}
	return nil
}

// idleClients connects clients, and measures what they cost the replicas while they ask for nothing.
func (b *bench) idleClients(ctx context.Context, c *cluster, n int) (crowd, error) {
	burden := func(profile string) (map[string]float64, error) {
		sum, err1 := c.sum(ctx, order{Do: "burden", Warm: b.plan.idle / 4, For: b.plan.idle / 2, Profile: profile})
		weight, err2 := c.sum(ctx, order{Do: "weigh"})
		maps.Copy(sum, weight)
		return sum, errors.Join(err1, err2)
	}
	if err := c.settle(ctx); err != nil {
		return nil, err
	}
	before, err := burden("")
	if err != nil {
		return nil, err
	}
	clients, err := b.gather(ctx, c, clientsName, fmt.Sprint("clients", n, "-"), n)
	if err != nil {
		return nil, err
	}
	after, err := burden(b.profile(fmt.Sprintf("replica-%d-clients", n), amount{}, undisturbed))
	if err != nil {
		return clients, err
	}
	own, err := clients.ask(ctx, order{Do: "weigh clients"})
	b.note(row{Job: serviceJob, System: quorumlockName, Callers: n, Where: clientsAtRest, Values: map[string]float64{
		"cpu_percent":              growth(before, after, "cpu_percent"),
		"entries_per_s":            growth(before, after, "entries_per_s") / replicas, // all count the same
		"bytes_per_client":         (growth(before, after, "heap_bytes") + growth(before, after, "stack_bytes")) / float64(n),
		"bytes_in_its_own_process": own.Values["bytes"] / float64(n),
		"links":                    growth(before, after, "links"),
	}}, err)
	return clients, err
}

// sum gives every replica an order, and adds up what they say.
func (c *cluster) sum(ctx context.Context, o order) (map[string]float64, error) {
	got, err := c.askAll(ctx, func(id uint64) order { return o.profiled(id) })
	sum := make(map[string]float64)
	for _, values := range got {
		for name, v := range values {
			sum[name] += v
		}
	}
	return sum, err
}

// highestRate offers less and less of the strict load until acquires are quick enough.
func (b *bench) highestRate(ctx context.Context, c *cluster, clients crowd, r row) error {
	for _, rate := range b.plan.rates {
		got, err := b.offered(ctx, c, clients, r, amount{rate: rate}, undisturbed, b.plan.offer)
		if got.quick || err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) profile(of string, a amount, where string) string {
	if b.profiles == "" || where != undisturbed {
		return ""
	}
	return filepath.Join(b.profiles, fmt.Sprintf("%s-%.0f-%.0f-%s.pprof", serviceJob, a.rate, 100*a.fast, of))
}

// An outcome is how a system coped with an offered load.
type outcome struct {
	quick     bool // no call failed, and strict acquires met their goal
	collapsed bool // less than half of the load was done
}

// offered offers a load for a while, and notes its rows.
func (b *bench) offered(ctx context.Context, c *cluster, clients crowd, r row, a amount, where string, d time.Duration) (outcome, error) {
	var spent map[string]float64
	var spentErr error
	var asking sync.WaitGroup
	if c != nil && where == undisturbed {
		asking.Go(func() {
			spent, spentErr = c.sum(ctx, order{Do: "burden", Warm: d / 4, For: d, Profile: b.profile("replica", a, where)})
		})
	}
	got, err := clients.ask(ctx, order{Do: "offer", Callers: r.Callers, Rate: a.rate, Fast: a.fast, Warm: d / 4, For: d, Profile: b.profile("clients", a, where)})
	asking.Wait()
	if err := errors.Join(err, spentErr); err != nil {
		return outcome{}, fmt.Errorf("%v: %w", a, err)
	}
	r.Job, r.Where, r.Values = serviceJob, fmt.Sprintf("%v, %s", a, where), got.Values
	_, timed := r.Values["cpu_s"] // only Linux reports it
	if done := r.Values["operations_per_s"]; timed && done > 0 {
		r.Values["clients_us_per_operation"] = r.Values["cpu_s"] * 1e6 / (done * d.Seconds()) * 4 / 5 // without what it took to get warm
		if spent != nil {
			r.Values["replicas_us_per_operation"] = reading(spent, "cpu_percent") / 100 * 1e6 / done
		}
	}
	delete(r.Values, "cpu_s")
	if spent != nil {
		r.Values["entries_per_s"] = reading(spent, "entries_per_s") / replicas
	}
	if where != undisturbed {
		if elected := <-c.elected; where == leaderDies {
			r.Values["election_ms"] = ms(elected)
		}
	}
	if r.System == quorumlockName {
		lost, err := clients.ask(ctx, order{Do: "sessions"})
		if err != nil {
			return outcome{}, err
		}
		r.Values["sessions_lost"] = lost.Values["sessions_lost"]
	}
	return b.noteOffer(r, got, d), nil
}

// noteOffer adds the latencies of an offer that lasted d to its row, and notes that and the row of the fast tier.
func (b *bench) noteOffer(r row, got reply, d time.Duration) (result outcome) {
	due := 2 * float64(len(got.Times)+len(got.Fast))
	r.Values["done_share"] = r.Values["operations_per_s"] * d.Seconds() / due
	if len(got.Times) > 0 {
		spread(r.Values, "", got.Times)
		r.Values["max_ms"] = ms(slices.Max(got.Times))
	}
	result.quick = reading(r.Values, "p99_ms") <= wantP99 && r.Values["errors"] == 0
	result.collapsed = r.Values["done_share"] < 0.5
	r.Note = got.Text
	if result.collapsed {
		r.Note = strings.TrimSuffix("collapsed; "+r.Note, "; ")
	}
	b.note(r, nil)
	if len(got.Fast) > 0 {
		r.Where, r.Note = ofFast+r.Where, ""
		r.Values = map[string]float64{"max_ms": ms(slices.Max(got.Fast)), "errors": r.Values["errors"]} // of both tiers
		spread(r.Values, "", got.Fast)
		b.note(r, nil)
	}
	return result
}

// offerWhile offers a load while a replica dies, and starts that again afterwards.
func (b *bench) offerWhile(ctx context.Context, c *cluster, clients crowd, r row, a amount, where string) error {
	victim, err := c.victim(ctx, where)
	if err != nil {
		return err
	}
	killed := time.AfterFunc(b.plan.death/2, func() {
		_ = c.child[victim].cmd.Process.Kill()
		c.elected <- c.election(ctx, victim)
	})
	defer killed.Stop()
	if _, err := b.offered(ctx, c, clients, r, a, where, b.plan.death); err != nil {
		return err
	}
	_, reap := c.kill(victim)
	reap()
	return c.restart(ctx, victim)
}

// election returns how long it takes until another replica sees one lead that is not the victim.
func (c *cluster) election(ctx context.Context, victim uint64) time.Duration {
	began, witness := time.Now(), c.child[victim%replicas+1]
	for ctx.Err() == nil {
		wait(ctx, 5*poll)
		r, err := witness.ask(ctx, order{Do: "status"})
		if leader := uint64(r.Values["leader"]); err != nil || leader != 0 && leader != victim {
			break
		}
	}
	return time.Since(began)
}

func (c *cluster) victim(ctx context.Context, where string) (uint64, error) {
	leader, others, err := c.roles(ctx)
	if err != nil || where == leaderDies {
		return leader, err
	}
	do, most := "status", "links"
	if where == ownerDies {
		do, most = "slots", "slots"
	}
	got, err := c.askAll(ctx, func(uint64) order { return order{Do: do} })
	return slices.MaxFunc(others, func(a, b uint64) int { return cmp.Compare(got[a][most], got[b][most]) }), err
}

func (rs *rows) serviceFigures() (fs []figure) {
	for _, r := range rs.of(serviceJob) {
		what := fmt.Sprintf("%s, %d clients, %s", r.System, r.Callers, r.Where)
		if r.Where == clientsAtRest {
			fs = rs.plain(fs, "", "processor time of all replicas for "+what, "% of a core", r.key(), "cpu_percent", r.goal(most(5)))
			fs = rs.plain(fs, "", "entries a second for "+what, "", r.key(), "entries_per_s", r.goal(most(10)))
			fs = rs.plain(fs, "", "memory of a replica for each of "+what, "bytes", r.key(), "bytes_per_client", most(20_000))
			continue
		}
		var g *goal
		switch {
		case strings.HasPrefix(r.Where, ofFast):
			g = most(wantFastP99)
		case r.System == quorumlockName:
			g = most(wantP99)
			fs = rs.plain(fs, "", "share of the load done, "+what, "", r.key(), "done_share", least(wantDone))
			fs = rs.plain(fs, "", "sessions lost, "+what, "sessions", r.key(), "sessions_lost", most(0))
		}
		fs = rs.plain(fs, "", "acquire p99, "+what, "ms", r.key(), "p99_ms", g)
	}
	return fs
}

// goal leaves out a goal of clients at rest that speaks of fewer than there are.
func (r *row) goal(g *goal) *goal {
	if r.Callers > wantClients {
		return nil
	}
	return g
}
