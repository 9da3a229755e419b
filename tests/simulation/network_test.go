package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// partition cuts a replica off from all others, from one of them, or only in the direction from it.
func (w *realPlatform) partition(e Event, d dice, p *process) {
	from, cut := w.machines, w.net.Partition
	switch e.Kind {
	case mute:
		cut = w.net.Cut
	case apart:
		from = []*machine{pick(d, from...)}
	}
	f, heal := w.begin(e.Kind, "", p.name), w.sever(p, from, cut)
	pause(w.ctx, e.For)
	heal()
	w.finish(f, w.aftermath())
}

// congest gives a replica round trips that are longer than it is made for.
func (w *realPlatform) congest(e Event, d dice, p *process) {
	host, roundTrip := w.machineOf(p).host, d.upTo(pick(d, w.Election, 8*w.Election))
	f := w.begin(congestion, "", fmt.Sprint(p.name, ": ", roundTrip))
	host.SetRoundTrip(roundTrip)
	pause(w.ctx, e.For)
	host.SetRoundTrip(w.roundTrip())
	w.finish(f, roundTrip+w.aftermath())
}

// swallow has the proxy of a replica forget some or all of its connections. They are dialled again after a silence, whose timeout
// may have grown to 8 B.
func (w *realPlatform) swallow(_ Event, d dice, p *process) {
	share := pick(d, .5, 1)
	f := w.begin(swallow, "", p.name)
	w.machineOf(p).host.Swallow(func(*simnet.Host) bool { return d.chance(share) })
	w.finish(f, 8*w.base()+w.aftermath())
}

// disturbNames has the name server of one or all replicas fail, hang or go stale. That is harmless until a replica starts: it
// has no cached addresses, and may have a new one.
func (w *realPlatform) disturbNames(e Event, d dice) {
	w.naming <- struct{}{}
	defer func() { <-w.naming }()
	good := simnet.Resolver{Delay: w.lookupDelay()}
	bad := pick(d, simnet.Resolver{Delay: good.Delay, Failing: true}, simnet.Resolver{Delay: time.Hour}, simnet.Resolver{Delay: good.Delay, Stale: true})
	hit := pick(d, w.machines, w.machines, []*machine{pick(d, w.machines...)})
	f := w.begin(badNames, "", fmt.Sprintf("%+v at %d hosts", bad, len(hit)))
	for _, m := range hit {
		m.host.SetResolver(bad)
	}
	pause(w.ctx, 2*e.For)
	for _, m := range hit {
		m.host.SetResolver(good)
	}
	var hanging time.Duration // a lookup that began meanwhile lasts until its timeout
	if bad.Delay > good.Delay {
		hanging = 32 * w.base()
	}
	w.finish(f, hanging)
	pause(w.ctx, hanging)
	w.note(func() {
		if i := slices.IndexFunc(w.history.Faults, func(u *Fault) bool { return u.Kind == unresolved && u.To > f.From }); i >= 0 {
			w.history.Faults[i].To = f.To + w.aftermath() // there was no time for a lookup between the two faults
		} else if i := slices.IndexFunc(w.history.Runs, func(r *Run) bool { return r.Cluster >= 0 && r.Begun > f.From-w.aftermath() }); i >= 0 {
			w.history.Faults = append(w.history.Faults, &Fault{Kind: unresolved, From: w.history.Runs[i].Begun, To: f.To + w.aftermath(), Slot: -1})
		}
	})
}
