package simulation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Events that a process may mistake for an overload. They are no faults, so they excuse nothing.
const (
	bursts     feature = "bursts"      // concurrent calls with short deadlines
	longerPath feature = "longer path" // a burst during which a client's round trip grows
)

// addBursts has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addBursts(d dice) {
	if p.has(upgrade) {
		return
	}
	if d.chance(.6) {
		at := p.WarmUp + d.upTo(p.Span-p.WarmUp)
		if len(p.Events) > 0 && d.chance(.5) { // across the end of a fault
			e := pick(d, p.Events...)
			at = min(e.At+e.For, p.Span)
		}
		p.Features, p.Events = append(p.Features, bursts), append(p.Events, Event{Kind: bursts, At: at, Seed: d.Uint64()})
	}
	if p.has(clients) && d.chance(.6) {
		at := p.WarmUp + d.upTo(p.Span-p.WarmUp)
		p.Features, p.Events = append(p.Features, longerPath), append(p.Events, Event{Kind: longerPath, At: at, Seed: d.Uint64()})
	}
}

// isOverload tells the ErrBusy of admission control from that of a limit on sessions or requests.
func isOverload(err error) bool {
	return errors.Is(err, quorumlock.ErrBusy) && strings.Contains(err.Error(), "overloaded")
}

// recordCall records a call that has just returned.
func (w *world) recordCall(l *life, c APICall, err error) {
	c.Life, c.To, c.Overload, c.NoQuorum = l.Name, w.now(), isOverload(err), errors.Is(err, quorumlock.ErrNoQuorum)
	if c.Overload || c.NoQuorum {
		c.Err = err.Error()
	} else if errors.Is(err, quorumlock.ErrBusy) {
		w.surprise("%s: %s %q has reached a limit: %v", l.Name, c.Method, c.Name, err)
	}
	w.note(func() { w.history.Calls = append(w.history.Calls, c) })
}

// ownNames returns n fast names in different slots, which no other life uses.
func ownNames(d dice, l *life, n int) (names []string) {
	for _, slot := range d.Perm(shard.Slots)[:n] {
		names = append(names, sameSlot(simtest.NameInSlot(slot, d.IntN(1<<20)), l.Name))
	}
	return names
}

// burst has a process lock and read free names in several slots and in the strict tier at once. Some deadlines are shorter than
// a round trip. afterFirst is called when each name has been locked once.
func (w *world) burst(d dice, l *life, event feature, afterFirst func()) {
	names := []string{"burst/" + l.Name}
	if w.has(fastTier) {
		names = append(names, ownNames(d, l, 3)...)
	}
	var first, all sync.WaitGroup
	first.Add(len(names))
	for _, name := range names {
		k := w.newWorker(l, d.fork())
		k.event = event
		all.Go(func() {
			k.lockAndRead(name, w.Election)
			first.Done()
			for range 4 {
				if pause(l.ctx, k.dice.upTo(w.Election/8)) {
					k.lockAndRead(name, w.Election/pick[time.Duration](k.dice, 2, 5, 10, 50))
				}
			}
		})
	}
	first.Wait()
	afterFirst()
	all.Wait()
}

func (k *worker) lockAndRead(name string, deadline time.Duration) {
	k.life.process.clock.Awake()
	k.lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: deadline}, 1)
	if k.dice.chance(.5) {
		ctx, cancel := context.WithTimeout(k.ctx, deadline)
		defer cancel()
		c := APICall{Method: "Describe", Name: name, From: k.now(), Event: k.event}
		_, err := k.life.node.Describe(ctx, name)
		k.recordCall(k.life, c, err)
	}
}

// longerRoundTrip is 60 ms with the default election timeout.
func (p *Plan) longerRoundTrip() time.Duration { return p.Election * 6 / 100 }

func (w *world) lengthenPath(d dice, p *process) {
	if l := read(w, &p.life); l != nil {
		oneWay := w.longerRoundTrip() / 2
		w.burst(d, l, longerPath, func() { l.client.way.SetFaults(lab.Faults{Delay: [2]time.Duration{oneWay, oneWay}}) })
		l.client.way.SetFaults(lab.Faults{})
	}
}

// runBursts has one process after the other make a burst, until ctx ends. The goals of a Deployment assume short paths.
func (w *fleet) runBursts(ctx context.Context) {
	for d := newDice(w.Seed, "bursts"); pause(ctx, d.upTo(3*w.TTL)); {
		if pods := w.running(d); len(pods) > 0 && !w.runsService() && d.chance(.5) {
			if p, l := pods[0], read(w.world, &pods[0].life); l != nil {
				w.burst(d, l, longerPath, func() { p.host.SetRoundTrip(w.longerRoundTrip()) })
				p.host.SetRoundTrip(p.roundTrip)
			}
		} else if l := w.anyLiving(d, kindInstance, kindClient); l != nil {
			w.burst(d, l, bursts, func() {})
		}
	}
}

func (c APICall) String() string {
	return fmt.Sprintf("%s %q of %s from %v until %v: %s", c.Method, c.Name, c.Life, c.From, c.To, c.Err)
}
