package simulation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// starveLeast is long enough for a hand-over, and starveAftermath for the replica to count as fast again.
	starveLeast, starveAftermath = 3 * time.Second, 3 * time.Second
	// mildDelay is that of one busy goroutine.
	mildDelay = 15 * time.Millisecond

	gaveLeadership, gaveSlots = ", gave up leadership", ", gave up slots"
)

// addStarvation starves some processes in some plans. It has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addStarvation(d dice) {
	if !d.chance(.2) || p.has(illReplicas) {
		return
	}
	p.Features = append(p.Features, starve)
	for range 1 + d.IntN(3) {
		p.Events = append(p.Events, Event{starve, p.WarmUp + d.upTo(p.Span-p.WarmUp-starveLeast), starveLeast + d.upTo(p.TTL), d.Uint64()})
	}
}

// starve has a process run only once in each scheduling delay, and measure that. A third of the time a replica only measures a delay
// and runs as ever: the hand-overs that follow are then no excuse for a lost hold.
func (w *world) starve(e Event, d dice, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	delay, kind, only := pick(d, mildDelay, w.Election/8, w.Election/2), starve, p.name
	if p.kind == kindReplica {
		if only = ""; d.chance(.33) {
			delay, kind = mildDelay, moveSlots
		}
	}
	f := w.begin(kind, only, fmt.Sprint(p.name, " waits ", delay))
	leads := func() bool { return l.node.Status().Groups[0].Leader == l.replicaID() }
	led, owned := l.replica != nil && leads(), l.node.Stats().SlotsOwned
	p.delay.Store(int64(delay))
	for end := w.now() + e.For; w.now() < end && w.ctx.Err() == nil; pause(w.ctx, d.upTo(time.Millisecond)) {
		w.stall(l, kind == starve)
		pause(w.ctx, delay)
		w.stall(l, false)
	}
	p.delay.Store(0)
	note := f.Note
	if led && !leads() {
		note += gaveLeadership
	}
	if owned > 0 && l.node.Stats().SlotsOwned == 0 {
		note += gaveSlots
	}
	w.note(func() { f.Note = note })
	w.finish(f, starveAftermath)
}

// throttle stops a replica for 75 ms of every 100, as a CPU quota does. It measures the delay that such a process would.
func (w *world) throttle(e Event, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	f := w.begin(throttle, "", p.name)
	p.delay.Store(int64(30 * time.Millisecond))
	for end := w.now() + e.For; w.now() < end; pause(w.ctx, 25*time.Millisecond) {
		w.stall(l, true)
		pause(w.ctx, 75*time.Millisecond)
		w.stall(l, false)
	}
	p.delay.Store(0)
	w.finish(f, starveAftermath)
}

// stall holds back the timers of a process, what it is to apply, and its links. Unlike a frozen replica, it stays in the quorum.
func (w *world) stall(l *life, yes bool) {
	if yes {
		l.process.clock.Freeze()
	} else {
		l.process.clock.Thaw()
	}
	if l.client != nil {
		l.client.way.SetPaused(yes)
		return
	}
	w.links.SetPaused(l.replica.address, yes)
	w.platform.stall(l.process, yes)
}

// With no other fault, whoever gives up a duty does so because it is starved.
func TestStarvationCausesHandOvers(t *testing.T) {
	t.Parallel()
	var others []feature
	for _, o := range odds {
		if o.most > 0 {
			others = append(others, o.feature)
		}
	}
	missing := []string{gaveLeadership, gaveSlots}
	for seed := uint64(1); seed < 400 && len(missing) > 0; seed++ {
		p := newPlan(seed).without(others...)
		if !p.has(starve) || !p.has(fastTier) {
			continue
		}
		h := play(t, p)
		require.Empty(t, check(h), "seed %d", seed)
		missing = slices.DeleteFunc(missing, func(gave string) bool {
			return slices.ContainsFunc(h.Faults, func(f *Fault) bool { return strings.Contains(f.Note, gave) })
		})
	}
	require.Empty(t, missing)
}
