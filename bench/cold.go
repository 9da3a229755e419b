package main

import (
	"context"
	"fmt"
)

// coldJob measures clients after a deploy: they are connected and hold a strict lock each, but have never used a fast
// name when they begin the mix. It then measures what they cost once they use all slots.
const coldJob = "cold"

const (
	coldStart = "from a cold start"
	allSlots  = "each has used all slots"
)

func (b *bench) cold(ctx context.Context) {
	for round := range b.plan.rounds { // a single stall of a tenth of a second decides the p99 of one round
		b.redisConnections(ctx, coldJob, amount{rate: b.plan.coldRate})
		if b.has(quorumlockName) {
			b.servicePhase(ctx, coldJob, fmt.Sprint("start-", round), b.coldClients)
		}
	}
}

func (b *bench) coldClients(ctx context.Context, c *cluster) error {
	if err := c.settle(ctx); err != nil {
		return err
	}
	empty, err := c.sum(ctx, order{Do: "weigh"})
	if err != nil {
		return err
	}
	clients, err := b.gather(ctx, c, clientsName, "clients-cold-", b.plan.clients)
	if err != nil {
		return err
	}
	defer clients.end()
	s := stage{c, clients, row{Job: coldJob, System: quorumlockName, Callers: b.plan.clients, Locks: b.plan.clients}}
	if _, err := clients.ask(ctx, order{Do: "keep", Locks: s.row.Locks}); err != nil {
		return err
	}
	// The measured window of an offer begins after one second.
	mix := amount{b.plan.coldRate, fastShare}
	for _, event := range []string{coldStart, undisturbed} {
		if _, err := b.offered(ctx, s, trial{amount: mix, event: event, length: 2 * b.plan.offer, timeWarmUp: true}); err != nil {
			return err
		}
	}
	if _, err := clients.ask(ctx, order{Do: "first use", Callers: s.row.Callers}); err != nil {
		return err
	}
	full, err := c.sum(ctx, order{Do: "weigh"})
	if err != nil {
		return err
	}
	own, err := clients.ask(ctx, order{Do: "weigh clients"})
	r := s.row
	r.Where, r.Values = allSlots, map[string]float64{
		"bytes_per_client":         memoryGrowth(empty, full) / float64(r.Callers),
		"bytes_in_its_own_process": own.Values["bytes"] / float64(r.Callers),
	}
	b.note(r, err)
	return nil
}

// coldToWarm compares the row of a cold start with the same load right afterwards, for each tier.
func (rs *rows) coldToWarm(r *row, a amount) (fs []figure) {
	for _, tier := range []struct{ name, prefix string }{{"strict", ""}, {"fast", ofFast}} {
		cold, warm := r.key(), r.key()
		cold.where, warm.where = tier.prefix+r.Where, tier.prefix+a.during(undisturbed)
		name, what := "cold_"+tier.name+"_p99", fmt.Sprintf("%s acquire p99, %d clients, %s", tier.name, r.Callers, coldStart)
		rs.over(&fs, name+"_vs_warm", what+", after the first second, to warm", cold, "p99_ms", warm, "p99_ms", most(2))
		const whole = "with_warm_up_p99_ms"
		name, what = name+"_with_first_second", what+", with the first second"
		fs = rs.plain(fs, name+"_ms", what, "ms", cold, whole, nil)
		rs.over(&fs, name+"_vs_warm", what+", to warm", cold, whole, warm, whole, nil)
	}
	return fs
}

func (rs *rows) coldFigures() (fs []figure) {
	for _, r := range rs.of(coldJob) {
		what := fmt.Sprintf("%d clients, %s", r.Callers, r.Where)
		a, event, isLoad := parseWhere(r.Where)
		switch {
		case r.System != quorumlockName:
		case r.Where == allSlots:
			var g *goal
			if r.Callers >= wantClients { // with fewer, the slots' own memory dominates
				g = most(100_000)
			}
			fs = rs.plain(fs, "cold_bytes_per_client", "memory of the replicas for each of "+what, "bytes", r.key(), "bytes_per_client", g)
		case isLoad && event == coldStart:
			fs = rs.plain(fs, "cold_slowest_second_share", "share of the load done in the slowest second after the first, "+what, "",
				r.key(), "slowest_second_share", least(sustainedShare))
			fs = rs.plain(fs, "cold_p99_ms", "acquire p99 after the first second, "+what, "ms", r.key(), "p99_ms", nil)
			fs = rs.plain(fs, "cold_sessions_lost", "sessions lost, "+what, "sessions", r.key(), "sessions_lost", most(0))
			fs = rs.plain(fs, "cold_first_second_errors", "errors in the first second, "+what, "", r.key(), "warm_up_errors", most(0))
			fs = append(fs, rs.coldToWarm(r, a)...)
		case isLoad:
			redis := key{coldJob, connectionsName, r.Callers, 0, amount{rate: a.rate}.during(undisturbed)}
			rs.over(&fs, "cold_busiest_cpu_vs_redis", "processor time an operation, busiest replica, to Redis's server, "+what,
				r.key(), "busiest_us_per_operation", redis, "busiest_us_per_operation", most(1))
			rs.over(&fs, "cold_cpu_vs_redis", "processor time an operation, all processes, to "+connectionsName+", "+what,
				r.key(), "us_per_operation", redis, "us_per_operation", most(2))
		}
	}
	return fs
}
