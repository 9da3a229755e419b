package main

import (
	"context"
	"fmt"
	"math"
	"strings"
)

// surgeJob measures clients that each hold a lock of both tiers while they offer a multiple of what can be done.
const surgeJob = "surge"

// surgeFactors are the multiples of the peak that are offered.
var surgeFactors = []float64{2, 6}

const (
	timesThePeak = " times the peak"
	crowdJoins   = "more clients connect at once"
)

func (b *bench) surge(ctx context.Context) {
	if b.has(quorumlockName) {
		b.servicePhase(ctx, surgeJob, "overload", b.surgeClients)
	}
}

func (b *bench) surgeClients(ctx context.Context, c *cluster) error {
	n := b.plan.surgeClients
	clients, err := b.gather(ctx, c, clientsName, "clients-surge-", n)
	if err != nil {
		return err
	}
	defer clients.end()
	for _, o := range []order{{Do: "keep", Locks: n}, {Do: "keep fast", Locks: n}, {Do: "first use", Callers: n}} {
		if _, err := clients.ask(ctx, o); err != nil {
			return err
		}
	}
	s := stage{c, clients, row{Job: surgeJob, System: quorumlockName, Callers: n, Locks: 2 * n}}
	peak, err := b.findPeak(ctx, s)
	if err != nil {
		return err
	}
	after := b.recoveryTail(s, amount{b.plan.surgeRates[0], fastShare})
	for _, factor := range surgeFactors {
		t := trial{amount: amount{factor * peak, fastShare}, event: fmt.Sprint(factor, timesThePeak), length: b.plan.offer, deadline: acquireDeadline, tail: after}
		if _, err := b.offered(ctx, s, t); err != nil {
			return err
		}
	}
	return b.connectAmid(ctx, s, trial{amount: amount{peak, fastShare}, event: crowdJoins, length: b.plan.offer, tail: after})
}

// findPeak raises the load until it is not sustained, and returns the most operations a second that were done.
func (b *bench) findPeak(ctx context.Context, s stage) (peak float64, _ error) {
	r := s.row
	for _, rate := range b.plan.surgeRates {
		a := amount{rate, fastShare}
		got, err := b.offered(ctx, s, trial{amount: a, event: undisturbed, length: b.plan.mixOffer})
		if err != nil {
			return 0, err
		}
		r.Where = a.during(undisturbed)
		done, _ := b.rows.value(r.key(), "operations_per_s")
		if peak = max(peak, math.Round(done)); !got.sustained {
			break
		}
	}
	r.Where, r.Values = highestRates, map[string]float64{"peak_per_s": peak}
	b.note(r, nil)
	if peak == 0 {
		return 0, fmt.Errorf("no operation was done of %v", amount{b.plan.surgeRates[0], fastShare})
	}
	return peak, nil
}

func (rs *rows) surgeFigures() (fs []figure) {
	for _, r := range rs.of(surgeJob) {
		_, event, isLoad := parseWhere(r.Where)
		if !isLoad || event == undisturbed && r.Values["sessions_lost"]+r.Values["fast_locks_lost"] == 0 {
			continue
		}
		what := fmt.Sprintf("%d clients, %s", r.Callers, r.Where)
		switch factor, isOverload := strings.CutSuffix(event, timesThePeak); {
		case isOverload:
			fs = rs.stressFigures(fs, r, "surge_"+factor+"x", what, least(0.8))
		case event == crowdJoins:
			fs = rs.stressFigures(fs, r, "surge_connect", what, nil)
		default:
			fs = rs.plain(fs, "", "sessions lost, "+what, "sessions", r.key(), "sessions_lost", most(0))
			fs = rs.plain(fs, "", "fast locks lost, "+what, "locks", r.key(), "fast_locks_lost", most(0))
		}
	}
	return fs
}
