//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

// The calls of the clients, and the errors that they make of what real replicas answer.
func TestThinClientsPlainCalls(t *testing.T) {
	runScenario(t, setting{elections: slowElections}, func(r *rig) {
		// These two take seconds, so the others run meanwhile.
		finishTLS, finishLockDelay := beginTLS(r), beginLockDelay(r)
		for _, d := range r.subjects {
			checkDescribe(r, d)
			checkRefusals(r, d)
			checkLostClaim(r, d)
		}
		checkClaimRace(r)
		finishLockDelay()
		finishTLS()
		for _, d := range r.subjects {
			checkClose(r, d)
		}
	})
}

func checkDescribe(r *rig, d *driver) {
	other, began := r.other(d), time.Now()
	describes := func(want thinLock) {
		r.t.Helper()
		got := d.start(driverOrder{Do: "describe", Name: want.Name}).ends(noError).Lock
		for _, claims := range [][]thinClaim{got.Holders, got.Waiters} {
			for i, c := range claims {
				if c.Since.Sub(began).Abs() > 10*time.Minute { // only a wrong unit or zone is that far off
					r.t.Errorf("%s: %s is claimed since %v", d.name, want.Name, c.Since)
				}
				claims[i].Since = time.Time{}
			}
		}
		if fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", want) {
			r.t.Errorf("%s describes\n%+v, want\n%+v", d.name, got, want)
		}
	}
	claimOf := func(c *thinCall, mode string) thinClaim {
		return thinClaim{Client: c.d.name, Token: fmt.Sprint(uint64(c.token)), Mode: mode, Value: c.order.Value, Slots: c.slots}
	}

	for _, tier := range tiers {
		name := d.own(tier, "described ü&?")
		describes(thinLock{Name: name})
		hold := other.hold(driverOrder{Name: name, Value: "größe \"1\""})
		wait := d.ask(driverOrder{Name: name, Timeout: forever})
		r.awaitQueue(name, d.name)
		describes(thinLock{Name: name, Holders: []thinClaim{claimOf(hold, "exclusive")},
			Waiters: []thinClaim{{Client: d.name, Token: "0", Mode: "exclusive"}}})
		hold.leave(noError)
		wait.awaitGrant().leave(noError)
	}

	o := driverOrder{Name: fmt.Sprintf("%s/described/%s", sharedKind, d.name), Shared: true}
	a, b := d.hold(o), other.hold(o)
	describes(thinLock{Name: o.Name, Holders: []thinClaim{claimOf(a, "shared"), claimOf(b, "shared")}})
	a.leave(noError)
	b.leave(noError)

	o = driverOrder{Name: fmt.Sprintf("%s/described/%s", permitsKind, d.name), Limit: permitLimit, Permits: permitLimit / 2}
	a, b = d.hold(o), other.hold(o)
	describes(thinLock{Name: o.Name, Limit: permitLimit, Holders: []thinClaim{claimOf(a, "counted"), claimOf(b, "counted")}})
	if want := []int{0, 1}; !slices.Equal(a.slots, want) {
		r.t.Errorf("%v: slots %v, want %v", a, a.slots, want)
	}
	d.ask(o).fails(heldError)
	a.leave(noError)
	b.leave(noError)
}

func checkRefusals(r *rig, d *driver) {
	for _, tier := range tiers {
		name := d.own(tier, "refused")
		hold := d.hold(driverOrder{Name: name}) // its own threads and tasks are refused too
		wait := r.other(d).ask(driverOrder{Name: name, Timeout: forever})
		r.awaitQueue(name, wait.d.name)
		for _, timeout := range []int64{0, 100} {
			c := d.ask(driverOrder{Name: name, Timeout: timeout, Task: timeout > 0})
			if err := c.fails(heldError); err.Holder != d.name || err.Waiters != 1 {
				r.t.Errorf("%v with timeout %d: %+v", c, timeout, err)
			}
		}
		r.awaitQueue(name, wait.d.name)
		refuses(d, driverOrder{Do: "lock", Name: name, Limit: permitLimit}, refusedError, "MODE", name)
		hold.leave(noError)
		wait.awaitGrant().leave(noError)
	}
	now := time.Now().Unix()
	refuses(d, driverOrder{Do: "lock", Name: "fast tier/0"}, invalidError, "INVALID", "fast tier/")
	long := strings.Repeat("n", quorumlock.MaxNameLen+1)
	refuses(d, driverOrder{Do: "lock", Name: long}, invalidError, "", fmt.Sprint(quorumlock.MaxNameLen))
	for _, do := range []string{"lock", "describe", "claim"} {
		refuses(d, driverOrder{Do: do, Name: deniedPrefix + do, Planned: now}, deniedError, "DENIED", "out of bounds")
	}
	refuses(d, driverOrder{Do: "claim", Name: "tomorrow", Planned: now + 24*60*60}, refusedError, "TICK_AHEAD", "")
}

// refuses expects an error of a class that names its cause. An empty reason matches any.
func refuses(d *driver, o driverOrder, class, reason, text string) {
	d.r.t.Helper()
	c := d.start(o)
	if err := c.fails(class); reason != "" && err.Reason != reason || !strings.Contains(err.Text, text) {
		d.r.t.Errorf("%v: %+v, want the reason %q and %q in the text", c, err, reason, text)
	}
}

// checkClaimRace has all languages claim each of some runs at once.
func checkClaimRace(r *rig) {
	const job, runs = "raced", 5
	first := time.Now().Unix() - runs
	for planned := first; planned < first+runs; planned++ {
		var calls []*thinCall
		for range 2 {
			for _, d := range r.subjects {
				calls = append(calls, d.start(driverOrder{Do: "claim", Name: job, Planned: planned}))
			}
		}
		var winners []string
		claimed, err := r.goClient.node.ClaimTime(r.ctx, job, time.Unix(planned, 0))
		if r.must(err); claimed {
			winners = append(winners, "go")
		}
		for _, c := range calls {
			if c.ends(noError).Claimed {
				winners = append(winners, c.d.name)
			}
		}
		if len(winners) != 1 {
			r.t.Errorf("the winners of a run are %v", winners)
		}
	}
}

// checkLostClaim loses the first request of a claim, and then the first answer. After that the client cannot know who won.
func checkLostClaim(r *rig, d *driver) {
	defer r.proxy.apply(nil)
	for i, c := range []struct {
		first fate
		want  string
	}{{fate{refuse: true}, noError}, {fate{dropAnswer: true}, unavailableError}} {
		r.proxy.apply(func(x exchange) (f fate) {
			if x.client == d.name && x.method == "ClaimTick" {
				f, c.first = c.first, f
			}
			return f
		})
		o := driverOrder{Do: "claim", Name: fmt.Sprint("lost ", d.name, i), Planned: time.Now().Unix()}
		if claimed := d.start(o).ends(c.want).Claimed; claimed != (c.want == noError) {
			r.t.Errorf("%s: claimed %q: %v", d.name, o.Name, claimed)
		}
		for _, late := range r.subjects {
			if late.start(o).ends(noError).Claimed {
				r.t.Errorf("%s is a second winner of %q", late.name, o.Name)
			}
		}
	}
}

// beginLockDelay forces out holds with a lock delay. The release of the lost claim must not shorten it.
func beginLockDelay(r *rig) (finish func()) {
	const delay = thinTTL / 2 // longer than it takes to learn of the loss
	var holds, waits []*thinCall
	for _, d := range r.subjects {
		holds = append(holds, d.hold(driverOrder{Name: d.own("", "delayed"), LockDelay: delay.Milliseconds()}))
	}
	forced := r.now()
	for _, hold := range holds {
		r.order(1, replicaOrder{Force: hold.order.Name, Token: hold.token})
	}
	for _, hold := range holds {
		hold.awaitLoss()
		hold.leave(lostError)
		waits = append(waits, r.other(hold.d).ask(driverOrder{Name: hold.order.Name, Timeout: forever}))
	}
	return func() {
		for _, wait := range waits {
			if after := time.Duration(wait.awaitGrant().grantedAt - forced); after < delay {
				r.t.Errorf("%v: granted %v after a loss with a lock delay of %v", wait, after, delay)
			}
			wait.leave(noError)
		}
	}
}

// beginTLS has clients with right and wrong credentials try a name that only certifiedClient may lock.
func beginTLS(r *rig) (finish func()) {
	stranger, err := testca.New("stranger")
	r.must(err)
	// credentials are those of a client that trusts an authority.
	credentials := func(name string, trusted *testca.Authority) driverConfig {
		cert, key, err := r.ca.Sign(testca.URI(testca.Hosts(), "quorumlock://"+thinCluster+"/client/"+name))
		r.must(err)
		dir, err := os.MkdirTemp(r.dir, name)
		r.must(err)
		r.must(testca.Write(dir, cert, key, trusted.PEM))
		cfg := driverConfig{Bearer: bearerToken, CA: filepath.Join(dir, testca.CA),
			Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key)}
		for _, address := range r.secureWeb {
			cfg.Replicas = append(cfg.Replicas, "https://"+address)
		}
		return cfg
	}
	right := credentials(certifiedClient, r.ca)
	wrongToken, noCertificate := right, right
	wrongToken.Bearer, noCertificate.Cert = "guessed", ""
	var checks []func()
	for what, c := range map[string]struct {
		cfg        driverConfig
		want, text string
	}{
		"right":          {right, noError, ""},
		"wrong-token":    {wrongToken, deniedError, "401"},
		"other-name":     {credentials("reports", r.ca), deniedError, "out of bounds"},
		"no-certificate": {noCertificate, unavailableError, ""},
		"other-ca":       {credentials(certifiedClient, stranger), unavailableError, "certificate"},
	} {
		for _, language := range languages {
			c.cfg.Name = "-" + what
			d := r.startDriver(language, c.cfg)
			o := driverOrder{Name: certifiedPrefix + d.name, Timeout: forever}
			if c.want == unavailableError {
				o.Timeout = 0
			}
			call := d.ask(o)
			checks = append(checks, func() {
				call.beginLeaving()
				if err := call.ends(c.want).Error; !strings.Contains(err.Text, c.text) || strings.Contains(err.Text, c.cfg.Bearer) {
					r.t.Errorf("%v: %+v, want %q in the text, and not the token", call, err, c.text)
				}
			})
		}
	}
	return func() {
		for _, check := range checks {
			check()
		}
	}
}

// checkClose closes a client that waits for a lock.
func checkClose(r *rig, d *driver) {
	name := d.own("", "closed")
	holder := r.loaders[0].hold(driverOrder{Name: name})
	wait := d.ask(driverOrder{Name: name, Timeout: forever})
	r.awaitQueue(name, d.name)
	d.start(driverOrder{Do: "close"}).ends(noError)
	wait.fails(closedError)
	if len(r.proxy.seen(d.name, "CloseSession", "")) == 0 {
		r.t.Errorf("%s has left its session to expire", d.name)
	}
	r.awaitQueue(name)
	d.ask(driverOrder{Name: name}).fails(closedError)
	holder.leave(noError)
}
