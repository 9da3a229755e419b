package session

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// Flush waits until what calls of this process left to be done when they returned,
// since their ctx had ended, has been applied: whoever looks at the state then sees it.
func (g *Group) Flush(ctx context.Context) error {
	hr, s := g.holder, &g.proposer
	for due, first := uint64(0), true; ; first = false {
		hr.Mu.Lock()
		if first {
			due = s.owing
		}
		paid := s.applied >= due
		if !paid && s.progress == nil {
			s.progress = make(chan struct{})
		}
		progress := s.progress
		hr.Mu.Unlock()
		if paid {
			return nil
		}
		select {
		case <-progress:
		case <-hr.Ctx.Done():
			return hr.Err()
		case <-ctx.Done():
			return g.NoAnswer(ctx.Err())
		}
	}
}

// Flush is that of all groups.
func (hr *Holder) Flush(ctx context.Context) error {
	return proc.Parallel(hr.groups, func(g *Group) error { return g.Flush(ctx) })
}

// dispatchLocked has another sender look after the group, unless as many as may be do. The
// node keeps limits.Window of them that wait for work, for all groups; more come when they are
// needed, and go when they are not. Env.Mu is held.
func (g *Group) dispatchLocked() {
	hr := g.holder
	if hr.inSlot() {
		if !g.pushes && len(g.proposer.sent) == 0 && hr.ErrLocked() == nil {
			hr.Goroutines.Go(g.push)
		}
		return
	}
	if g.pushes && g.sendsDirectLocked() || g.senders >= g.windowLocked() || !proc.IsClosed(g.ready) || hr.ErrLocked() != nil {
		return
	}
	g.senders++
	if hr.resting > 0 {
		hr.resting--
		hr.work <- g // there is room for each that is idle
		return
	}
	hr.Goroutines.Go(func() { hr.sendLoop(g) })
}

// sendLoop sends the batches of the groups that it is given, one at a time.
func (hr *Holder) sendLoop(g *Group) {
	for {
		if g == nil {
			select {
			case g = <-hr.work:
			case <-hr.Ctx.Done():
				return
			}
		}
		b, stay := g.nextBatch()
		switch {
		case b != nil:
			if g.deliver(b.settled, func() []byte { return g.encodeBatch(b) }) != nil {
				return
			}
		case stay:
			g = nil
		default:
			return
		}
	}
}

// nextBatch takes the next batch, and wakes another sender if something is left. If
// there is none, the sender is done with the group, and is told whether to stay.
func (g *Group) nextBatch() (b *batch, stay bool) {
	hr := g.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if hr.ErrLocked() == nil {
		b = g.proposer.next()
	}
	if b == nil {
		g.senders--
		if hr.resting < limits.Window {
			hr.resting++
			stay = true
		}
		return nil, stay
	}
	b.settled = make(chan struct{})
	g.noteLocked(b)
	if !g.proposer.empty() {
		g.dispatchLocked()
	}
	return b, true
}

// noteLocked notes what a batch carries that is about to be sent. Env.Mu is held.
func (g *Group) noteLocked(b *batch) {
	hr := g.holder
	b.speaker, b.made = hr.self, hr.Age()
	hr.stats.made(b)
	for i := range b.urgent {
		switch c := &b.commands[i]; {
		case c.Op == wire.Open && g.sessions[c.Session] != nil:
			g.sessions[c.Session].batch = b.number
		case c.More != nil:
			g.calls.sent(c.More.Call, b.number)
		}
	}
}

func (g *Group) encodeBatch(b *batch) []byte {
	if b.tried {
		g.prune(b)
	}
	b.tried = true
	_, renewal := g.nextRenewal()
	return g.holder.encode(wire.Entry{
		Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Renewal: renewal, Batch: b.number, Commands: b.commands,
	})
}

// prune takes out of a batch that is to be sent again what nobody waits for any more: it
// is not to be done when the cluster can be reached again. Should the batch have been
// applied as it was, the cancels and closes that follow in a later one take it back; what
// else was asked is done or not, as its caller was told.
func (g *Group) prune(b *batch) {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	b.commands = slices.DeleteFunc(b.commands, func(c wire.Command) bool { return g.unwantedLocked(&c) })
}

// unwantedLocked reports whether nobody waits any more for what a command asks. Env.Mu is held.
func (g *Group) unwantedLocked(c *wire.Command) bool {
	switch p := g.sessions[c.Session]; {
	case c.Op == wire.Open:
		return p == nil || p.state == sessionOver
	case c.Op == wire.Acquire, c.Op == wire.Take, c.Op == wire.Linger:
		if p == nil {
			return false
		}
		own := p.claims.get(c.Hold)
		return own != nil && own.state() == claimAbandoned
	case c.Op == wire.HandOver: // a release, whatever comes of the heir
		return false
	}
	return c.More != nil && c.More.Call != 0 && g.calls.under[c.More.Call] == nil
}

// deliver proposes what build makes, again and again, until settled is closed: the
// effects of the entry, seen on this replica, are what closes it. It returns an
// error only when the node closes.
func (g *Group) deliver(settled <-chan struct{}, build func() []byte) error {
	retry := backoff.Default()
	if pause := g.holder.cfg.RetryPause; pause > 0 {
		retry = backoff.Exponential{Min: pause, Max: pause}
	}
	for !proc.IsClosed(settled) {
		term, sent := g.termNow(), g.holder.Age()
		g.holder.backend.Propose(term, g.Index, build())
		if proc.IsClosed(settled) {
			break
		}
		for pause := true; pause; pause = !proc.IsClosed(settled) && term.Err() == nil && g.inFlight(sent) {
			if !g.holder.Sleep(retry.Next(), settled, term.Done()) {
				return g.holder.Ctx.Err()
			}
		}
	}
	return nil
}

// retryRoundTrips is how many round trips pass before a proposal is repeated. It takes two: to the leader, and on to a quorum.
const retryRoundTrips = 3

// inFlight reports whether a proposal may still be on its way. Each copy is another entry for all replicas, so early retries
// would keep a congested path full.
func (g *Group) inFlight(sent time.Duration) bool {
	return g.holder.Age()-sent < retryRoundTrips*g.holder.backend.RoundTrip(g.Index)
}
