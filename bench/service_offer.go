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

// during is the Where of the row of a load during an event.
func (a amount) during(event string) string { return fmt.Sprintf("%v, %s", a, event) }

// parseWhere undoes during. It reports false for any other text, including the Where of a row of the fast tier.
func parseWhere(where string) (a amount, event string, ok bool) {
	load, event, _ := strings.Cut(where, ", ")
	n, _ := fmt.Sscanf(load, "%f operations/s with %f %%", &a.rate, &a.fast)
	a.fast /= 100
	return a, event, n > 0
}

// ofFast begins where a row has only the operations of the fast tier.
const ofFast = "the fast ones of "

// A stage is the processes that a load is offered to.
type stage struct {
	servers *cluster // nil if they run in the process of the clients
	clients crowd
	row     row // what all its rows have in common
}

// A trial is one offer of a load.
type trial struct {
	amount
	event      string
	length     time.Duration
	deadline   time.Duration // of each acquire, if any
	tail       tail
	timeWarmUp bool
	lostBefore float64 // sessions that were lost during the preparation, and count too
	// disturb, if not nil, is called at the start of the measured window. It may add to the values of the row, and
	// returns after what time the recovery begins.
	disturb func(values map[string]float64) (time.Duration, error)
}

// An outcome is how a system coped with an offered load.
type outcome struct {
	quick     bool // it was sustained, and the acquires of both tiers met their goals
	sustained bool // it was done, and no call failed
	collapsed bool // less than half of it was done
}

func (b *bench) profile(system, of string, a amount, event string) string {
	if b.profiles == "" || system != quorumlockName {
		return ""
	}
	if event != undisturbed {
		of += "-" + strings.ReplaceAll(event, " ", "-")
	}
	return filepath.Join(b.profiles, fmt.Sprintf("%s-%.0f-%.0f-%s.pprof", serviceJob, a.rate, 100*a.fast, of))
}

// steady offers a load while nothing else happens.
func (b *bench) steady(ctx context.Context, s stage, a amount) (outcome, error) {
	return b.offered(ctx, s, trial{amount: a, event: undisturbed, length: b.plan.offer})
}

// offered offers a load for a while, and notes its rows.
func (b *bench) offered(ctx context.Context, s stage, t trial) (outcome, error) {
	o := order{Do: "offer", Callers: s.row.Callers, Rate: t.rate, Fast: t.fast, Deadline: t.deadline, Tail: t.tail, TimeWarmUp: t.timeWarmUp,
		At: soon(), Warm: min(t.length/4, time.Second), For: t.length, Profile: b.profile(s.row.System, "clients", t.amount, t.event)}
	r := s.row
	r.Job, r.Where, r.Values = cmp.Or(r.Job, serviceJob), t.during(t.event), make(map[string]float64)
	var spent map[string]float64
	var spentErr, disturbErr error
	var beside sync.WaitGroup
	disturbed := t.length
	if t.disturb != nil {
		beside.Go(func() {
			wait(ctx, time.Until(o.At.Add(o.Warm)))
			disturbed, disturbErr = t.disturb(r.Values)
		})
	} else if s.servers != nil {
		beside.Go(func() {
			spent, spentErr = s.servers.sum(ctx, order{Do: "burden", At: o.At, Warm: o.Warm, For: o.For, Profile: b.profile(r.System, "replica", t.amount, t.event)})
		})
	}
	got, err := s.clients.ask(ctx, o)
	beside.Wait()
	if err := errors.Join(err, spentErr, disturbErr); err != nil {
		return outcome{}, fmt.Errorf("%s: %w", r.Where, err)
	}
	for name, v := range got.Values {
		r.Values[name] += v
	}
	b.addCosts(r, spent, t.disturb == nil)
	if len(got.Seconds) > 0 {
		r.Values["slowest_second_share"] = slowestSecond(got.Seconds)
	}
	if t.tail.For > 0 {
		addRecovery(r.Values, got.Intervals, t.tail.step(), disturbed)
	}
	if r.System == quorumlockName {
		lost, err := s.clients.ask(ctx, order{Do: "sessions"})
		if err != nil {
			return outcome{}, err
		}
		maps.Copy(r.Values, lost.Values)
		r.Values["sessions_lost"] += t.lostBefore
	}
	return b.noteOffer(r, got), nil
}

// addCosts turns the processor time of the clients, and what the servers spent, into costs of an operation.
// complete says that no process is left out of these.
func (b *bench) addCosts(r row, spent map[string]float64, complete bool) {
	percent, timed := r.Values["cpu_percent"]
	delete(r.Values, "cpu_percent")
	if spent != nil && r.System == quorumlockName {
		r.Values["entries_per_s"] = reading(spent, "entries_per_s") / replicas
	}
	done := r.Values["operations_per_s"]
	if !timed || done == 0 {
		return
	}
	all := percent / 100 * 1e6 / done
	r.Values["clients_us_per_operation"] = all
	if spent != nil {
		r.Values["replicas_us_per_operation"] = reading(spent, "cpu_percent") / 100 * 1e6 / done
		r.Values["busiest_us_per_operation"] = reading(spent, "busiest_cpu_percent") / 100 * 1e6 / done
		all += r.Values["replicas_us_per_operation"]
	}
	if !complete {
		return
	}
	r.Values["us_per_operation"] = all
	reference, ok := b.rows.value(connectionsRow(r.Callers, b.plan.rate), "us_per_operation")
	if v, ok := ratio(all, reference, ok); ok {
		r.Values["cpu_vs_redis_connections"] = v
	}
}

// slowestSecond returns the lowest share of one second's operations that were done in it, and at most 1.
func slowestSecond(seconds []second) float64 {
	share := 1.0
	for _, s := range seconds {
		if s.Due > 0 {
			share = min(share, float64(s.Done)/float64(s.Due))
		}
	}
	return share
}

// addRecovery finds the first four intervals in a row after a disturbance in each of which nine acquires in ten were normal.
func addRecovery(values map[string]float64, intervals []interval, step, disturbed time.Duration) {
	const inARow = 4
	values["recovered"] = 0
	for i := int((disturbed + step - 1) / step); i+inARow <= len(intervals); i++ {
		if !slices.ContainsFunc(intervals[i:i+inARow], func(n interval) bool { return 10*n.Slow > n.Due }) {
			values["recovered"], values["recovery_s"] = 1, (time.Duration(i)*step - disturbed).Seconds()
			return
		}
	}
}

// noteOffer adds the latencies of an offer to its row, and notes that and the row of the fast tier.
func (b *bench) noteOffer(r row, got reply) (result outcome) {
	r.Values["done_share"] = r.Values["operations_per_s"] / r.Values["due_per_s"]
	if len(got.Times) > 0 {
		spread(r.Values, "", got.Times)
		r.Values["max_ms"] = ms(slices.Max(got.Times))
	}
	_, timedWarmUp := r.Values["warm_up_errors"]
	if timedWarmUp {
		spread(r.Values, "with_warm_up_", slices.Concat(got.WarmUp, got.Times))
	}
	spread(r.Values, "refused_", got.Refused)
	result.sustained = r.Values["done_share"] >= sustainedShare && r.Values["errors"] == 0
	result.quick = result.sustained && reading(r.Values, "p99_ms") <= wantP99
	_, shedding := r.Values["refused"] // at twice the sustainable load, half is all that can be done
	result.collapsed = r.Values["done_share"] < 0.5 && !shedding
	r.Note = got.Text
	if result.collapsed {
		r.Note = strings.TrimSuffix("collapsed; "+r.Note, "; ")
	}
	b.note(r, nil)
	if len(got.Fast) > 0 {
		r.Where, r.Note = ofFast+r.Where, ""
		r.Values = map[string]float64{"max_ms": ms(slices.Max(got.Fast)), "errors": r.Values["errors"]} // of both tiers
		spread(r.Values, "", got.Fast)
		if timedWarmUp {
			spread(r.Values, "with_warm_up_", slices.Concat(got.WarmUpFast, got.Fast))
		}
		result.quick = result.quick && r.Values["p99_ms"] <= wantFastP99
		b.note(r, nil)
	}
	return result
}
