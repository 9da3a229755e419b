package simulation

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// fullLink has the replicas stop reading what one client sends, amid a burst of its calls.
const fullLink feature = "full link"

// addFullLinks has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addFullLinks(d dice) {
	if !p.has(clients) || p.has(illReplicas) || p.has(upgrade) || !d.chance(.3) {
		return
	}
	p.Features = append(p.Features, fullLink)
	for range 1 + d.IntN(3) {
		p.Events = append(p.Events, Event{fullLink, p.WarmUp + d.upTo(p.Span-p.WarmUp), d.upTo(pick(d, p.Election, p.TTL)), d.Uint64()})
	}
}

// fillLink fills the buffers with reads, while calls for one name arrive one after the other.
func (w *world) fillLink(e Event, d dice, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	f, name := w.begin(badLink, p.name, string(fullLink)), pick(d, w.Names...)
	l.client.way.SetFaults(lab.Faults{Hold: [2]bool{true, false}})
	l.client.buffers.Stall(true)
	var reads sync.WaitGroup
	for i := range 100 {
		deadline := d.upTo(w.Election)
		reads.Go(func() { w.readBy(l, fmt.Sprintf("%s/%0400d", name, i), deadline) })
	}
	for range 4 {
		k := w.newWorker(l, d.fork())
		terms := k.drawTerms(k.dice, l.Kind, name)
		w.busy.Go(func() { k.lock([]string{name}, terms, w.Election/8) })
		pause(w.ctx, e.For/4)
	}
	l.client.buffers.Stall(false)
	l.client.way.SetFaults(lab.Faults{})
	w.finish(f, w.longestTTL()+2*time.Second) // the client may have given the link up
	reads.Wait()
}

// readBy reports a read that outlives its ctx.
func (w *world) readBy(l *life, name string, deadline time.Duration) {
	ctx, cancel := context.WithTimeout(w.ctx, deadline)
	defer cancel()
	began := w.now()
	_, err := l.node.Describe(ctx, name)
	w.recordCall(l, APICall{Method: "Describe", Name: name, From: began}, err)
	if took := w.now() - began; took > deadline {
		w.surprise("%s: Describe with a deadline of %v returned after %v: %v", l.Name, deadline, took, err)
	}
}

// orderWithinAProcess: the exclusive claims of one session for one name are granted in the order of their calls. A call that
// waits for Authorize is asked again, and so loses its place. So does a fast one whose session in the slot is ended by a fault.
func (k *checker) orderWithinAProcess() {
	plain := func(c *Claim) bool {
		return !k.kind(c).hosted() && c.Mode == quorumlock.ModeExclusive && c.Linger == 0 && !c.Set && !c.Resumed
	}
	repeated := func(c *Claim) bool {
		return c.fast() && k.disturbed(c, c.Asked-c.TTL, c.Granted, newLeader, breakLink, slotMoved, moveSlots)
	}
	k.grantedPairs(func(first, second *Claim) {
		if plain(first) && plain(second) && first.Session == second.Session && first.Life == second.Life && second.Asked < first.Asked &&
			first.Token < k.servedWith(second, second.Asked) && k.keepsPlace(second) && !k.Plan.has(slowAuthorize) && !repeated(second) {
			k.report("%v was overtaken by a later call of its process, %v", second, first)
		}
	})
}
