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
	if b.has(quorumlockName) {
		if err := errors.Join(b.serviceOfClients(ctx), b.bareTrips(ctx)); err != nil {
			b.miss(serviceJob, quorumlockName, err)
		}
	}
	for _, name := range b.systems {
		if name == quorumlockName {
			continue
		}
		c, err := b.launch(ctx, name, serviceJob+"-"+name, order{})
		if err == nil {
			_, err = b.highestRate(ctx, nil, crowd{c}, row{System: name, Callers: b.plan.clients}, 0)
			c.end()
		}
		if err != nil {
			b.miss(serviceJob, name, err)
		}
	}
}

func (b *bench) serviceOfClients(ctx context.Context) error {
	members, err := initialMembers(replicas)
	if err != nil {
		return err
	}
	c, err := b.startCluster(ctx, serviceJob, members)
	if err != nil {
		return err
	}
	defer c.end()
	clients, err := b.idleClients(ctx, c, b.plan.clients)
	if err != nil {
		return err
	}
	defer clients.end()
	r := row{System: quorumlockName, Callers: b.plan.clients, Locks: b.plan.kept}
	if _, err := clients.ask(ctx, order{Do: "keep", Locks: r.Locks}); err != nil {
		return err
	}
	if _, err := b.highestRate(ctx, c, clients, r, 0); err != nil {
		return err
	}
	mix, err := b.highestRate(ctx, c, clients, r, fastShare)
	if err != nil {
		return err
	}
	for _, where := range []string{leaderDies, ownerDies, gatewayDies} {
		if err := b.offerWhile(ctx, c, clients, r, mix, where); err != nil {
			return err
		}
	}
	clients.end()
	more, err := b.idleClients(ctx, c, b.plan.moreClients)
	more.end()
	return err
}

// idleClients connects clients, and measures what they cost the replicas while they ask for nothing.
func (b *bench) idleClients(ctx context.Context, c *cluster, n int) (crowd, error) {
	burden := func(profile string) (map[string]float64, error) {
		sum, err1 := c.sum(ctx, order{Do: "burden", Warm: b.plan.idle / 4, For: b.plan.idle / 2, Profile: profile})
		weight, err2 := c.sum(ctx, order{Do: "weigh"})
		maps.Copy(sum, weight)
		return sum, errors.Join(err1, err2)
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

// highestRate offers less and less until acquires are quick enough, and returns what was offered last.
func (b *bench) highestRate(ctx context.Context, c *cluster, clients crowd, r row, fast float64) (a amount, err error) {
	for _, rate := range b.plan.rates {
		a = amount{rate, fast}
		met, err := b.offered(ctx, c, clients, r, a, undisturbed, b.plan.offer)
		if met || err != nil {
			return a, err
		}
	}
	return a, nil
}

func (b *bench) profile(of string, a amount, where string) string {
	if b.profiles == "" || where != undisturbed {
		return ""
	}
	return filepath.Join(b.profiles, fmt.Sprintf("%s-%.0f-%.0f-%s.pprof", serviceJob, a.rate, 100*a.fast, of))
}

// offered offers a load for a while, and tells whether acquires were quick enough.
func (b *bench) offered(ctx context.Context, c *cluster, clients crowd, r row, a amount, where string, d time.Duration) (met bool, err error) {
	ofReplicas := make(chan map[string]float64, 1)
	if c != nil && where == undisturbed {
		go func() {
			spent, _ := c.sum(ctx, order{Do: "burden", Warm: d / 4, For: d, Profile: b.profile("replica", a, where)})
			ofReplicas <- spent
		}()
	}
	got, err := clients.ask(ctx, order{Do: "offer", Callers: r.Callers, Rate: a.rate, Fast: a.fast, Warm: d / 4, For: d, Profile: b.profile("clients", a, where)})
	if err != nil {
		return false, err
	}
	r.Job, r.Where, r.Values = serviceJob, fmt.Sprintf("%v, %s", a, where), got.Values
	perOperation := 1e6 / (r.Values["operations_per_s"] * d.Seconds())
	r.Values["clients_us_per_operation"] = r.Values["cpu_s"] * perOperation * 4 / 5 // without what it took to get warm
	delete(r.Values, "cpu_s")
	if c != nil && where == undisturbed {
		spent := <-ofReplicas
		r.Values["replicas_us_per_operation"] = spent["cpu_percent"] / 100 * d.Seconds() * perOperation
		r.Values["entries_per_s"] = spent["entries_per_s"] / replicas
	}
	spread(r.Values, "", got.Times)
	r.Values["max_ms"] = ms(slices.Max(append(got.Times, 0)))
	if where != undisturbed {
		if elected := <-c.elected; where == leaderDies {
			r.Values["election_ms"] = ms(elected)
		}
	}
	if r.System == quorumlockName {
		lost, err := clients.ask(ctx, order{Do: "sessions"})
		if err != nil {
			return false, err
		}
		r.Values["sessions_lost"] = lost.Values["sessions_lost"]
	}
	b.note(r, nil)
	met = r.Values["p99_ms"] <= wantP99
	if len(got.Fast) > 0 {
		r.Where, r.Values = ofFast+r.Where, make(map[string]float64)
		spread(r.Values, "", got.Fast)
		r.Values["max_ms"] = ms(slices.Max(got.Fast))
		b.note(r, nil)
		met = met && r.Values["p99_ms"] <= wantFastP99
	}
	return met, nil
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
