package holder

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/errs"
	"github.com/quorumlock/quorumlock/internal/limits"
)

// An acquire that cannot be answered by its deadline would cost the cluster a grant and a cancel for nothing. In an overload
// that wasted work would crowd out the calls that can still succeed, so such an acquire is refused before it is sent.

// shedLocked returns ErrBusy if an acquire would have to wait for a batch in flight and then for its own, and these take longer
// than ctx allows. One slow batch proves nothing, since it may have met an election: the next one must be slow too.
func (g *Group) shedLocked(left time.Duration) error {
	hr, took := g.holder, g.proposer.took
	window := limits.Window
	if hr.inSlot() {
		window = 1
	}
	if len(g.proposer.sent) < window {
		return nil
	}
	now, waited := hr.Age(), time.Duration(0)
	for _, b := range g.proposer.sent {
		waited = max(waited, now-b.made)
	}
	if waited < hr.ElectionTimeout/20 || waited > 2*took || left >= max(took-waited, 0)+took { // far beyond took it is an outage
		return nil
	}
	return fmt.Errorf("%w: the cluster is overloaded: a round trip takes %v, and ctx has %v left",
		errs.ErrBusy, took.Round(time.Millisecond), max(left, 0).Round(time.Millisecond))
}

// timeLeft returns how long ctx has, if that may be too short. It calls the program's code, so no lock may be held.
func (g *Group) timeLeft(ctx context.Context) (left time.Duration, bounded bool) {
	if !g.congested.Load() {
		return 0, false
	}
	deadline, ok := ctx.Deadline()
	return time.Until(deadline), ok
}

// timedLocked notes how long a batch took.
func (g *Group) timedLocked(b *batch) {
	g.proposer.took = g.holder.Age() - b.made
	if congested := g.proposer.took >= g.holder.ElectionTimeout/10; congested != g.congested.Load() {
		g.congested.Store(congested)
	}
}
