package main

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/remote"
)

const (
	busyRate = 200 // acquires a second, of both tiers together

	// The p50 has recovered once it is good in steadyWindows windows in a row.
	busyWindow    = 500 * time.Millisecond
	steadyWindows = 3
)

// A busyLoad is an open loop of acquires, each of a new name, by one client at each replica but the victim.
type busyLoad struct {
	clients     []*quorumlock.Node
	victimSlots map[int]bool // at the beginning
}

// A timedCall is one acquire.
type timedCall struct {
	due                    time.Time
	took                   time.Duration
	fast, atVictim, failed bool
}

// busySeries are the calls of which a p50 is taken. A victim has less than half of the slots, so the p50 of all fast names says little.
var busySeries = []struct {
	name, what string
	has        func(timedCall) bool
}{
	{"strict", "strict names", func(c timedCall) bool { return !c.fast }},
	{"fast", "fast names", func(c timedCall) bool { return c.fast }},
	{"its_slots", "fast names of its slots", func(c timedCall) bool { return c.atVictim }},
}

// prepareBusyLoad has all slots owned, and chooses the replica with most as the victim.
func prepareBusyLoad(ctx context.Context, c *cluster) (l *busyLoad, victim uint64, err error) {
	const namesForAllSlots = 64
	owned := make(map[uint64]map[int]bool)
	l = &busyLoad{}
	for id, address := range c.web {
		n, err := remote.Connect(ctx, remote.Options{Replicas: []string{"http://" + address}})
		if err == nil {
			l.clients, owned[id] = append(l.clients, n), make(map[int]bool)
			err = fill(ctx, func(int) acquirer { return n }, quorumlock.FastPrefix, int(id)*namesForAllSlots, int(id+1)*namesForAllSlots)
		}
		if err != nil {
			l.close()
			return nil, 0, err
		}
	}
	slots, err := l.clients[0].Slots(ctx)
	if err != nil {
		l.close()
		return nil, 0, err
	}
	for _, s := range slots {
		if s.Owner != 0 {
			if owned[s.Owner][s.Slot] = true; len(owned[s.Owner]) > len(owned[victim]) {
				victim = s.Owner
			}
		}
	}
	l.victimSlots = owned[victim]
	l.clients = slices.DeleteFunc(l.clients, func(n *quorumlock.Node) bool {
		if n.Status().Link != victim {
			return false
		}
		_ = n.Shutdown(ctx) // else its session expires
		return true
	})
	return l, victim, nil
}

func (l *busyLoad) close() {
	for _, n := range l.clients {
		_ = n.Close() // the cluster ends next
	}
}

// start offers the load until stop is called. A call that has no answer by then counts with the time that it has waited.
func (l *busyLoad) start(ctx context.Context) (stop func() []timedCall) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	var mu sync.Mutex
	var calls []timedCall
	all.Go(func() {
		for i, began := 0, time.Now(); ctx.Err() == nil; i++ {
			wait(ctx, time.Until(began.Add(time.Duration(i)*time.Second/busyRate)))
			all.Go(func() {
				c := l.call(ctx, i)
				mu.Lock()
				defer mu.Unlock()
				calls = append(calls, c)
			})
		}
	})
	return func() []timedCall {
		cancel()
		all.Wait()
		return calls
	}
}

func (l *busyLoad) call(ctx context.Context, i int) timedCall {
	c, name := timedCall{fast: i%2 == 1}, lockName(busyJob, i)
	if c.fast {
		name = fastName(i)
		c.atVictim = l.victimSlots[shard.SlotOf(name)]
	}
	c.due = time.Now()
	h, err := l.clients[i/2%len(l.clients)].Acquire(ctx, name)
	c.took, c.failed = time.Since(c.due), err != nil && ctx.Err() == nil
	if err == nil {
		_ = h.Release(ctx) // a hold that was lost with its slot is no failed acquire
	}
	return c
}

// summarize compares the calls of the quiet time before onset with those of the time after it. A series that has not recovered by
// the end is given the whole time, and so is a call that failed.
func summarize(calls []timedCall, onset time.Time, quiet, lasts time.Duration) map[string]float64 {
	values := make(map[string]float64)
	for _, s := range busySeries {
		for i, c := range calls {
			if c.failed && s.has(c) {
				values[s.name+"_failed"]++
				calls[i].took = lasts
			}
		}
		p50 := func(from, to time.Duration) (time.Duration, bool) {
			var times []time.Duration
			for _, c := range calls {
				if at := c.due.Sub(onset); s.has(c) && at >= from && at < to {
					times = append(times, c.took)
				}
			}
			slices.Sort(times)
			return percentile(times, 0.50)
		}
		before, ok1 := p50(-quiet, 0)
		late, ok2 := p50(recoverBy, lasts)
		if !ok1 || !ok2 {
			continue
		}
		recovered, good := lasts, 0
		for at := time.Duration(0); at < lasts && good < steadyWindows; at += busyWindow {
			if now, ok := p50(at, at+busyWindow); !ok || now > recoverTo*before {
				recovered, good = lasts, 0
			} else if good++; good == 1 {
				recovered = at
			}
		}
		if good < steadyWindows { // the run ended before the recovery had proved steady
			recovered = lasts
		}
		values[s.name+"_quiet_p50_ms"], values[s.name+"_late_p50_ms"], values[s.name+"_recovered_s"] = ms(before), ms(late), recovered.Seconds()
	}
	return values
}
