//go:build unix

package main

import (
	"fmt"
	"math"
	"net/http"
	"slices"
	"testing"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Without faults, all three languages are granted every kind of lock in both tiers. Holds of both tiers are renewed for
// longer than a TTL, which is more than twice the lease of a fast lock, while the Go client waits for them.
func TestThinClientsContendAndRenew(t *testing.T) {
	runScenario(t, setting{elections: slowElections}, func(r *rig) {
		var holds []*thinCall
		var next []*successor
		for _, d := range r.subjects {
			for _, tier := range tiers {
				hold := d.hold(driverOrder{Name: d.own(tier, "renewed")})
				holds, next = append(holds, hold), append(next, r.succeed(hold.order.Name))
			}
		}
		then := r.now() + int64(thinTTL)
		for _, hold := range holds {
			hold.outlasts(then)
		}
		for i, hold := range holds {
			hold.leave(noError)
			next[i].await()
		}
		for _, kind := range modelled {
			for _, fast := range []bool{false, true} {
				r.awaitGrants(fmt.Sprintf("a %s lock, fast: %v", kind, fast), func(a *attempt) bool {
					return kindOf(a.name) == kind && isFast(a.name) == fast
				})
			}
		}
	})
}

// Two replicas fail at once: the one that all thin clients use, and the one that they turn to. Strict holds outlast a
// TTL of that, and waiters keep their places.
func TestThinClientsFailOver(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name string
		hit  func(r *rig, a, b uint64)
	}{
		{"killed", func(r *rig, a, b uint64) {
			r.crew[a].Kill()
			r.crew[b].Kill()
		}},
		{"frozen", func(r *rig, a, b uint64) {
			r.must(r.crew[a].Pause())
			r.must(r.crew[b].Pause())
		}},
		{"cut off", func(r *rig, a, b uint64) {
			for id := range r.crew { // each replica drops only what it sends
				r.order(id, replicaOrder{Isolate: []uint64{a, b}})
			}
		}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			runScenario(t, setting{elections: quickElections}, func(r *rig) { failOver(r, fault.hit) })
		})
	}
}

func failOver(r *rig, hit func(r *rig, a, b uint64)) {
	// The loss of the leader adds an election to the failover. The scenario holds whoever leads by then.
	first := max(r.order(1, replicaOrder{}), 1)
	second := first%replicas + 1
	r.proxy.apply(func(x exchange) fate { return fate{refuse: x.replica != first} })
	var holds, waits []*thinCall
	var last []*successor
	for _, d := range r.subjects {
		name, waiter := d.own("", "kept"), r.other(d)
		holds = append(holds, d.hold(driverOrder{Name: name}))
		waits = append(waits, waiter.ask(driverOrder{Name: name, Timeout: forever}))
		r.awaitQueue(name, waiter.name)
		last = append(last, r.succeed(name))
		r.awaitQueue(name, waiter.name, "go")
	}
	// A wait renews its session, so these clients show that KeepAlive fails over by itself.
	var idle []*thinCall
	for _, language := range languages {
		d := r.startDriver(language, driverConfig{Name: "-idle"})
		idle = append(idle, d.hold(driverOrder{Name: d.own("", "kept")}))
	}

	hit(r, first, second)
	metSecond := make(map[string]bool)
	r.proxy.apply(func(x exchange) fate { // whatever order a client tries, it meets both before a healthy replica
		metSecond[x.client] = metSecond[x.client] || x.replica == second
		return fate{refuse: x.replica != first && !metSecond[x.client]}
	})

	then := r.now() + int64(thinTTL+thinTTL/10)
	for _, hold := range slices.Concat(holds, idle) {
		hold.outlasts(then)
	}
	for _, hold := range idle {
		hold.leave(noError)
	}
	for i, hold := range holds {
		if _, waiters := r.claims(hold.order.Name); !slices.Equal(waiters, []string{waits[i].d.name, "go"}) {
			r.t.Fatalf("%v: the waiters are %v", waits[i], waiters)
		}
		hold.leave(noError)
		waits[i].awaitGrant().leave(noError)
		if last[i].await().token < waits[i].token {
			r.t.Errorf("%v was overtaken", waits[i])
		}
	}
}

// A client that was stopped until others have had its locks knows so from its clock, before any replica can tell it.
// It discards a grant that arrived meanwhile, and waits again.
func TestThinClientsStopped(t *testing.T) {
	runScenario(t, setting{elections: slowElections, losesSessions: true}, func(r *rig) {
		var holds, stops, ahead, waits []*thinCall
		for _, d := range r.subjects {
			name := d.own("", "awaited")
			ahead = append(ahead, r.loaders[0].hold(driverOrder{Name: name}))
			waits = append(waits, d.ask(driverOrder{Name: name, Timeout: forever}))
			r.awaitQueue(name, d.name)
			for _, tier := range tiers {
				holds = append(holds, d.hold(driverOrder{Name: d.own(tier, "checked")}),
					d.hold(driverOrder{Name: d.own(tier, "unchecked"), Passive: true}))
			}
			stops = append(stops, d.start(driverOrder{Do: "stop"}))
			r.until(d.name+" is stopped", d.stopped)
		}
		for _, hold := range ahead {
			hold.leave(noError)
		}
		for _, d := range r.loaders { // at any point of their calls
			r.must(d.process.Pause())
		}
		tokens := make(map[*thinCall]fencing.Token)
		for _, c := range slices.Concat(holds, waits) {
			tokens[c] = r.succeed(c.order.Name).await().token
		}

		r.proxy.apply(func(exchange) fate { return fate{swallow: true} })
		for _, stop := range stops {
			r.must(stop.d.process.Resume())
			if woke := stop.ends(noError); woke.Checked != len(tiers) || len(woke.Passed) > 0 {
				t.Errorf("%s: the first check() after the stop passed for %d of %d holds", stop.d.name, len(woke.Passed), woke.Checked)
			}
		}
		for _, hold := range holds {
			hold.awaitLoss()
			hold.leave(lostError)
		}
		r.proxy.apply(nil)
		for _, d := range r.loaders {
			r.must(d.process.Resume())
		}
		for _, wait := range waits {
			if wait.awaitGrant().token < tokens[wait] {
				t.Errorf("%v: entered its block with the grant of a lost session", wait)
			}
			wait.leave(noError)
		}
		r.lockAgain(holds)
	})
}

// lockAgain has the clients of lost holds take the same names: in new sessions, and with greater tokens.
func (r *rig) lockAgain(lost []*thinCall) {
	r.t.Helper()
	for _, old := range lost {
		d, name := old.d, old.order.Name
		hold := d.hold(driverOrder{Name: name})
		hold.outlasts(hold.grantedAt)
		hold.leave(noError)
		if hold.token <= old.token {
			r.t.Errorf("%v: token %s after %s", hold, hold.token, old.token)
		}
		if all := r.proxy.seen(d.name, "Acquire", name); all[0].Session == all[len(all)-1].Session {
			r.t.Errorf("%v: granted in the session that was lost", hold)
		}
	}
}

// A forced release ends that hold alone. The client releases the lost claim, which the replicas list until then.
func TestThinClientsForcedOut(t *testing.T) {
	runScenario(t, setting{elections: slowElections}, func(r *rig) {
		var forced, spared []*thinCall
		for _, d := range r.subjects {
			for _, tier := range tiers {
				spared = append(spared, d.hold(driverOrder{Name: d.own(tier, "spared")}))
				forced = append(forced, d.hold(driverOrder{Name: d.own(tier, "checked")}),
					d.hold(driverOrder{Name: d.own(tier, "unchecked"), Passive: true}))
			}
		}
		// Nobody waits for these names: a successor could be granted before the holder learns of its loss.
		for _, hold := range forced {
			r.order(1, replicaOrder{Force: hold.order.Name, Token: hold.token})
		}
		for _, hold := range forced {
			hold.awaitLoss()
		}
		for _, hold := range forced {
			hold.leave(lostError)
		}
		since := r.now()
		for _, d := range r.subjects {
			r.until("KeepAlive lists no lost hold of "+d.name, func() bool {
				all := r.proxy.seen(d.name, "KeepAlive", "")
				return served(slices.DeleteFunc(all, func(x exchange) bool { return len(x.answer.Lost) > 0 }), since) > 0
			})
		}
		for _, hold := range forced {
			hold.d.hold(driverOrder{Name: hold.order.Name}).leave(noError)
		}
		for _, hold := range spared {
			hold.outlasts(r.now())
			hold.leave(noError)
		}
	})
}

// A new cluster at the same addresses knows neither the sessions nor the holds, and its tokens are greater.
func TestThinClientsInRecreatedCluster(t *testing.T) {
	runScenario(t, setting{elections: slowElections, losesSessions: true}, func(r *rig) {
		var holds []*thinCall
		for _, d := range r.subjects {
			// Each tier has a client of its own, or the renewal of one would tell the other that the session is gone.
			fast := r.startDriver(d.language, driverConfig{Name: "-fast"})
			holds = append(holds, d.hold(driverOrder{Name: d.own("", "forgotten")}),
				fast.hold(driverOrder{Name: fast.own(fastTier, "forgotten")}))
		}
		// The new cluster does not wait for the leases of the old one, so nobody may ask it for a name that is held.
		r.stopLoad()
		for _, hold := range holds {
			if testenv.IsClosed(hold.lost) {
				t.Fatalf("%v: lost too early", hold)
			}
		}
		r.killCluster()
		r.startCluster()
		for _, hold := range holds {
			hold.awaitLoss()
			hold.leave(lostError)
		}
		// The new cluster may grant the names at once, so a client must not keep its holds for the rest of the lease.
		for _, hold := range holds {
			told, since := int64(math.MaxInt64), 0
			for _, x := range r.proxy.seen(hold.d.name, "KeepAlive", "") {
				if x.arrived > told {
					since++
				} else if x.delivered && x.status == http.StatusNotFound {
					told = min(told, x.answered)
				}
			}
			if since > 2 { // the answer may have crossed a timeout, or another attempt
				t.Errorf("%s renewed its session %d times after it was told that it is gone", hold.d.name, since)
			}
		}
		r.startLoad()
		r.lockAgain(holds)
	})
}
