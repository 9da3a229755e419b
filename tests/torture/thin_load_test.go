//go:build unix

package main

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// loadCallers is how many goroutines, threads or tasks of each language contend.
const loadCallers = 3

// loadSuffix ends the names of the clients that they use.
const loadSuffix = "-load"

// startLoad has Python, Node and Go lock the names of the torture, in all modes and both tiers, until stopLoad.
func (r *rig) startLoad() {
	ctx, cancel := context.WithCancel(r.ctx)
	var callers sync.WaitGroup
	for i := range uint64(loadCallers) {
		seed := uint64(r.life)<<6 | i<<3
		callers.Go(func() { r.goClient.newClient(seed).locks(ctx) })
		for _, d := range r.loaders {
			callers.Go(func() { d.locks(ctx, r.goClient.newClient(seed|d.id)) })
		}
	}
	stopped := make(chan struct{})
	go func() {
		callers.Wait()
		close(stopped)
	}()
	r.t.Cleanup(func() { <-stopped })
	r.stopLoad = func() {
		cancel()
		r.until("the calls of the load have ended", func() bool { return testenv.IsClosed(stopped) })
	}
}

// locks is client.locks for a thin client. dice only picks the names and the spans.
func (d *driver) locks(ctx context.Context, dice *client) {
	for ; ctx.Err() == nil; pause(ctx, 30*time.Millisecond) {
		name, kind, ok := dice.pick(callsPerName / 2)
		if !ok {
			continue
		}
		o := driverOrder{Name: name, Timeout: dice.span(50*time.Millisecond, time.Second).Milliseconds(), Task: dice.rng.IntN(2) == 0}
		switch {
		case kind == permitsKind:
			o.Limit, o.Permits = permitLimit, 1+dice.rng.IntN(3)
		case kind == sharedKind:
			o.Shared = dice.rng.IntN(3) > 0
		case dice.rng.IntN(3) == 0:
			o.Timeout = 0
		}
		c := d.ask(o)
		select {
		case <-c.granted:
			pause(ctx, dice.span(10*time.Millisecond, 100*time.Millisecond))
			c.beginLeaving()
		case <-c.done:
		case <-d.r.ctx.Done():
		}
		select {
		case <-c.done:
		case <-d.r.ctx.Done():
			return
		}
		switch err := c.result.Error; {
		case err.Type == noError, err.Type == heldError, err.Type == unavailableError:
		case err.Type == lostError && (isFast(name) || d.r.losesSessions || d.r.duplicates):
		default:
			d.r.t.Errorf("%v at %v: %+v", c, time.Duration(c.result.At), err)
		}
	}
}

// awaitLoad waits until the load of each language is granted a lock that it asks for from now on.
func (r *rig) awaitLoad() {
	r.t.Helper()
	since := r.now()
	r.awaitGrants("a lock", func(a *attempt) bool { return a.call > since })
}

// awaitGrants waits until the load of each language has been granted an attempt that matches.
func (r *rig) awaitGrants(what string, matches func(*attempt) bool) {
	r.t.Helper()
	workers := map[uint64]string{goWorker: "go"}
	for _, d := range r.loaders {
		workers[d.id] = d.name
	}
	for id, name := range workers {
		r.until(name+" is granted "+what, func() bool {
			r.history.mu.Lock()
			defer r.history.mu.Unlock()
			for owner, a := range r.history.attempts {
				if owner.Worker == id && a.outcome == eventGrant && matches(a) {
					return true
				}
			}
			return false
		})
	}
}
