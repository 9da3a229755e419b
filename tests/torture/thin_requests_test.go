//go:build unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Answers are slow, and then there are none. No check() passes later than a lease after the arrival of the last request
// that was answered, as it would for a client that counts from the answer.
func TestThinClientsCountLeasesFromTheRequest(t *testing.T) {
	const slow = 200 * time.Millisecond // ten looks, and less than a client waits for an answer
	runScenario(t, setting{elections: slowElections, losesSessions: true}, func(r *rig) {
		r.proxy.apply(func(x exchange) fate { // the last lease of an unrenewed client is that of its grant
			return fate{delay: slow, swallow: strings.HasSuffix(x.client, "-unrenewed") && x.method == "KeepAlive"}
		})
		var holds, renewed []*thinCall
		for _, d := range r.subjects {
			unrenewed := r.startDriver(d.language, driverConfig{Name: "-unrenewed"})
			hold := d.ask(driverOrder{Name: d.own("", "slow"), Timeout: forever, LockDelay: r.elections.Milliseconds()})
			renewed = append(renewed, hold)
			holds = append(holds, hold,
				d.ask(driverOrder{Name: d.own(fastTier, "slow"), Timeout: forever}),
				d.ask(driverOrder{Name: d.own("", "unchecked"), Timeout: forever, Passive: true}),
				unrenewed.ask(driverOrder{Name: unrenewed.own("", "slow"), Timeout: forever}))
		}
		var next []*successor
		for _, hold := range holds {
			next = append(next, r.succeed(hold.awaitGrant().order.Name))
		}
		var firstLeases int64
		for _, hold := range renewed {
			firstLeases = max(firstLeases, r.proxy.promised(hold.d.name, hold.order.Name))
		}
		r.awaitRenewal(r.subjects...)
		r.awaitRenewal(r.subjects...)

		r.proxy.apply(func(exchange) fate { return fate{swallow: true} })
		for _, hold := range renewed {
			hold.outlasts(firstLeases) // so the slow answers did count
		}
		for _, hold := range holds {
			hold.awaitLoss()
			if late := hold.lastLook() - r.proxy.promised(hold.d.name, hold.order.Name); late > 0 {
				t.Errorf("%v: check() passed %v after the end of its lease", hold, time.Duration(late))
			}
		}
		r.proxy.apply(nil)
		for _, hold := range holds {
			hold.leave(lostError)
		}
		for _, s := range next {
			s.await()
		}
		for _, hold := range renewed {
			if len(r.proxy.seen(hold.d.name, "Release", hold.order.Name)) > 0 {
				t.Errorf("%v: released after its lease ran out, which skips the lock delay", hold)
			}
		}
	})
}

// firsts tells the first copy of a request from its retries.
type firsts map[string]bool

func (f firsts) first(x exchange) bool {
	key := fmt.Sprint(x.client, x.method, x.Session, x.Name, x.Number)
	defer func() { f[key] = true }()
	return !f[key]
}

func aboutClaim(x exchange) bool { return x.method == "Acquire" || x.method == "Release" }

// unreliable is the fate of the load's requests: many are duplicated, and some answers are lost.
func unreliable(rng *rand.Rand, x exchange) (f fate) {
	if x.method != "OpenSession" && rng.IntN(2) == 0 {
		latest := []time.Duration{time.Millisecond, time.Second}[rng.IntN(2)]
		f.copyTo, f.copyAfter = 1+rng.Uint64N(replicas), time.Duration(rng.Int64N(int64(latest)))
	}
	f.dropAnswer = rng.IntN(8) == 0
	return f
}

// disturb applies a rule to the subjects, and makes the way of the load unreliable.
func (r *rig) disturb(rule func(exchange) fate) {
	rng := testenv.Rand(r.t, 0)
	r.proxy.apply(func(x exchange) fate {
		if strings.HasSuffix(x.client, loadSuffix) {
			return unreliable(rng, x)
		}
		return rule(x)
	})
}

// replay delivers requests once more, to every replica. None may be granted or queued.
func (r *rig) replay(late []exchange) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	for _, x := range late {
		for id := range r.web {
			_, body, err := r.proxy.post(ctx, id, &x, nil)
			r.must(err)
			var a answer
			if r.must(json.Unmarshal(body, &a)); a.Granted || a.Waiting {
				r.t.Fatalf("%s: a late copy of %s %s number %s got %s", x.client, x.method, x.Name, x.Number, body)
			}
		}
	}
}

// Requests arrive after their retries, when the claim is over and when the client holds the name again. They revive
// and end nothing.
func TestThinClientsWithLateRequests(t *testing.T) {
	runScenario(t, setting{elections: slowElections, duplicates: true}, func(r *rig) {
		seen := firsts{}
		r.disturb(func(x exchange) fate { return fate{refuse: aboutClaim(x) && seen.first(x)} }) // until replay delivers it
		var holds []*thinCall
		for _, d := range r.subjects {
			for _, o := range []driverOrder{
				{Name: d.own("", "late")},
				{Name: d.own(fastTier, "late")},
				{Name: fmt.Sprintf("%s/late/%s", sharedKind, d.name), Shared: true},
				{Name: fmt.Sprintf("%s/late/%s", permitsKind, d.name), Limit: permitLimit},
			} {
				d.hold(o).leave(noError)
				r.awaitFree(o.Name)
				late := r.proxy.seen(d.name, "", o.Name)
				if isFast(o.Name) { // a slot may forget a number, so a late Acquire can take the lock for one lease
					late = slices.DeleteFunc(late, func(x exchange) bool { return x.method == "Acquire" })
				}
				r.replay(late)
				r.awaitFree(o.Name)
				holds = append(holds, d.hold(o))
				r.replay(late)
			}
		}
		r.awaitRenewal(r.subjects...)
		for _, hold := range holds {
			r.holdsAlone(hold)
			hold.leave(noError)
			r.awaitFree(hold.order.Name)
		}
	})
}

// holdsAlone fails unless a hold is alive, and the only claim on its name.
func (r *rig) holdsAlone(hold *thinCall) {
	r.t.Helper()
	hold.outlasts(r.now())
	if holders, waiters := r.claims(hold.order.Name); !slices.Equal(holders, []string{hold.d.name}) || len(waiters) > 0 {
		r.t.Fatalf("%v: the holders are %v, and the waiters %v", hold, holders, waiters)
	}
}

// No claim is left behind when the answer to Acquire or Release is lost, or the Release itself.
func TestThinClientsWithLostAnswers(t *testing.T) {
	runScenario(t, setting{elections: slowElections, duplicates: true}, func(r *rig) {
		var anchors []*thinCall // while these live, it is not the end of a session that frees a name
		for _, d := range r.subjects {
			anchors = append(anchors, d.hold(driverOrder{Name: d.own("", "anchor")}))
		}

		seen := firsts{}
		r.disturb(func(x exchange) fate { return fate{dropAnswer: aboutClaim(x) && seen.first(x)} })
		for _, d := range r.subjects {
			for _, tier := range tiers {
				for _, timeout := range []int64{0, forever} {
					hold := d.ask(driverOrder{Name: d.own(tier, "repeated"), Timeout: timeout}).awaitGrant()
					r.holdsAlone(hold)
					hold.leave(noError) // though the repeated Release finds nothing held
					r.awaitFree(hold.order.Name)
				}
			}
		}

		r.disturb(func(x exchange) fate { return fate{dropAnswer: x.method == "Acquire", refuse: x.method == "Release"} })
		var unknown []*thinCall
		for _, anchor := range anchors {
			d := anchor.d
			unknown = append(unknown, d.ask(driverOrder{Name: d.own("", "unknown"), Timeout: 500}))
		}
		for _, c := range unknown {
			c.fails(unavailableError)
			if holders, _ := r.claims(c.order.Name); !slices.Equal(holders, []string{c.d.name}) {
				t.Fatalf("%v: the holders are %v, so there is nothing to leak", c, holders)
			}
			r.until(fmt.Sprint(c, " is given up"), func() bool { return len(r.proxy.seen(c.d.name, "Release", c.order.Name)) > 0 })
		}
		r.disturb(func(exchange) fate { return fate{} })
		for _, c := range unknown {
			r.awaitFree(c.order.Name)
		}
		for _, anchor := range anchors {
			r.holdsAlone(anchor)
			anchor.leave(noError)
		}
	})
}
