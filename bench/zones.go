package main

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// zonesJob measures acquires in an open loop while the members of a cluster are a round trip apart, as in several zones.
const zonesJob = "zones"

const zoneRoundTrip = 10 * time.Millisecond

// idleZoneRate is a number of acquires a second at which they seldom overlap.
const idleZoneRate = 20

// lightZoneRate is one that both systems sustain, so that their p99 can be compared.
const lightZoneRate = 400

func (b *bench) zones(ctx context.Context) {
	defer b.stopSystems()
	systems := []string{quorumlockName, etcdName}
	for _, name := range systems {
		if !b.has(name) {
			continue
		}
		c, err := b.launch(ctx, name, zonesJob+"-"+name, order{Delay: zoneRoundTrip})
		if err != nil {
			b.miss(zonesJob, name, err)
			continue
		}
		b.running[name] = c
	}
	for _, name := range systems {
		b.zoneTurns(ctx, name, idleZoneRate, b.plan.offer*3/5, atLeader, atFollower)
	}
	for range b.plan.zoneRounds {
		for _, name := range systems {
			b.zoneTurns(ctx, name, lightZoneRate, b.plan.offer, atLeader)
		}
	}
	// The full load comes last, since a system may be slow for a while after a load that it did not sustain.
	for _, name := range systems {
		b.zoneTurns(ctx, name, b.plan.zoneRate, b.plan.offer*3/5, atLeader, atFollower)
		b.stopSystem(name)
	}
}

// zoneTurns offers rate acquires a second at each place. It stops a system that fails.
func (b *bench) zoneTurns(ctx context.Context, system string, rate float64, length time.Duration, places ...string) {
	c := b.running[system]
	if c == nil {
		return
	}
	for _, where := range places {
		r := row{Job: zonesJob, System: system, Where: zonePlace(where, rate)}
		o := order{Do: "offer", Where: where, Callers: fewCallers, Rate: 2 * rate, Warm: b.plan.offer / 5, For: length}
		if system == quorumlockName {
			o.Profile = b.profileNamed(zonesJob, where, fmt.Sprint(rate))
		}
		got, err := c.ask(ctx, o)
		if err != nil {
			b.miss(zonesJob, system, fmt.Errorf("%s: %w", r.Where, err))
			b.stopSystem(system)
			return
		}
		r.Values = got.Values
		b.noteOffer(r, got)
	}
}

func zonePlace(where string, rate float64) string {
	return fmt.Sprintf("%s, %.0f acquires/s, %v between members", where, rate, zoneRoundTrip)
}

func (rs *rows) zoneFigures() (fs []figure) {
	light := zonePlace(atLeader, lightZoneRate)
	goals := map[string]*goal{atLeader: most(1.5), atFollower: most(2.5)}
	for _, r := range rs.of(zonesJob) {
		p50, ok := rs.value(r.key(), "p50_ms")
		if !ok || r.System == baselineName {
			continue
		}
		f := figure{what: fmt.Sprintf("acquire p50, %s, at the %s", r.System, r.Where), value: p50 / ms(zoneRoundTrip), unit: "round trips"}
		if where, _, _ := strings.Cut(r.Where, ","); r.Where != zonePlace(where, idleZoneRate) && r.Where != light {
			if f.key = "zones_p50_" + where + "_" + r.System; r.System == quorumlockName {
				f.goal, f.callsFailed = goals[where], rs.timesFailedCalls(r.key(), "p50_ms")
			}
		}
		fs = append(fs, f)
	}
	own, etcd := key{zonesJob, quorumlockName, 0, 0, light}, key{zonesJob, etcdName, 0, 0, light}
	what := "acquire p99 at the " + light + ", to etcd"
	rs.over(&fs, "zones_p99_leader_vs_etcd", what, own, "p99_ms", etcd, "p99_ms", most(1))
	if worst, ok := highestRatio(rs.rounds[own]["p99_ms"], rs.rounds[etcd]["p99_ms"]); ok {
		fs = append(fs, figure{key: "zones_p99_leader_vs_etcd_worst", what: what + ", in the worst round", value: worst, goal: most(1),
			callsFailed: rs.timesFailedCalls(own, "p99_ms")})
	}
	return fs
}

// highestRatio compares two systems round by round. It reports false unless both have a value for each round.
func highestRatio(own, peer []float64) (highest float64, ok bool) {
	if len(own) == 0 || len(own) != len(peer) {
		return 0, false
	}
	for round := range own {
		r, ok := ratio(own[round], peer[round], true /* measured */)
		if !ok {
			return 0, false
		}
		highest = max(highest, r)
	}
	return highest, true
}
