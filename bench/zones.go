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

func (b *bench) zones(ctx context.Context) {
	for _, name := range []string{quorumlockName, etcdName} {
		if !b.has(name) {
			continue
		}
		if err := b.zonesOf(ctx, name); err != nil {
			b.miss(zonesJob, name, err)
		}
	}
}

func (b *bench) zonesOf(ctx context.Context, system string) error {
	c, err := b.launch(ctx, system, zonesJob+"-"+system, order{Delay: zoneRoundTrip})
	if err != nil {
		return err
	}
	defer c.end()
	// Both idle turns come first, since a system may be slow for a while after a load that it did not sustain.
	for _, rate := range []float64{idleZoneRate, b.plan.zoneRate} {
		for _, where := range []string{atLeader, atFollower} {
			r := row{Job: zonesJob, System: system, Where: zonePlace(where, rate)}
			got, err := c.ask(ctx, order{Do: "offer", Where: where, Callers: fewCallers, Rate: 2 * rate, Warm: b.plan.offer / 5, For: b.plan.offer * 3 / 5})
			if err != nil {
				return fmt.Errorf("%s: %w", r.Where, err)
			}
			r.Values = got.Values
			b.noteOffer(r, got)
		}
	}
	return nil
}

func zonePlace(where string, rate float64) string {
	return fmt.Sprintf("%s, %.0f acquires/s, %v between members", where, rate, zoneRoundTrip)
}

func (rs *rows) zoneFigures() (fs []figure) {
	goals := map[string]*goal{atLeader: most(1.5), atFollower: most(2.5)}
	for _, r := range rs.of(zonesJob) {
		p50, ok := rs.value(r.key(), "p50_ms")
		if !ok {
			continue
		}
		f := figure{what: fmt.Sprintf("acquire p50, %s, at the %s", r.System, r.Where), value: p50 / ms(zoneRoundTrip), unit: "round trips"}
		if where, _, _ := strings.Cut(r.Where, ","); r.Where != zonePlace(where, idleZoneRate) {
			if f.key = "zones_p50_" + where + "_" + r.System; r.System == quorumlockName {
				f.goal, f.callsFailed = goals[where], rs.timesFailedCalls(r.key(), "p50_ms")
			}
		}
		fs = append(fs, f)
	}
	return fs
}
