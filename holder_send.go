package quorumlock

import (
	"cmp"
	"context"
	"slices"

	"github.com/quorumlock/quorumlock/internal/wire"
)

// settleDebts waits until what calls of this process left to be done when they returned,
// since their ctx had ended, has been applied: whoever looks at the state then sees it.
func (g *group) settleDebts(ctx context.Context) error {
	n, s := g.n, &g.proposer
	for due, first := uint64(0), true; ; first = false {
		n.mu.Lock()
		if first {
			due = s.owing
		}
		paid := s.applied >= due
		if !paid && s.progress == nil {
			s.progress = make(chan struct{})
		}
		progress := s.progress
		n.mu.Unlock()
		if paid {
			return nil
		}
		select {
		case <-progress:
		case <-n.ctx.Done():
			return n.err()
		case <-ctx.Done():
			return g.noAnswer(ctx.Err())
		}
	}
}

// settleDebts is that of all groups.
func (n *holder) settleDebts(ctx context.Context) error {
	return atOnce(n.groups, func(g *group) error { return g.settleDebts(ctx) })
}

// dispatchLocked has another sender look after the group, unless as many as may be do. The
// node keeps window of them that wait for work, for all groups; more come when they are
// needed, and go when they are not. n.mu is held.
func (g *group) dispatchLocked() {
	n := g.n
	if n.inSlot() {
		if !g.pushes && len(g.proposer.sent) == 0 && n.errLocked() == nil {
			n.loops.Go(g.push)
		}
		return
	}
	if g.senders == window || !isClosed(g.ready) || n.errLocked() != nil {
		return
	}
	g.senders++
	if n.resting > 0 {
		n.resting--
		n.work <- g // there is room for each that is idle
		return
	}
	n.loops.Go(func() { n.sendLoop(g) })
}

// sendLoop sends the batches of the groups that it is given, one at a time.
func (n *holder) sendLoop(g *group) {
	for {
		if g == nil {
			select {
			case g = <-n.work:
			case <-n.ctx.Done():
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
func (g *group) nextBatch() (b *batch, stay bool) {
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.errLocked() == nil {
		b = g.proposer.next()
	}
	if b == nil {
		g.senders--
		if n.resting < window {
			n.resting++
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

// noteLocked notes what a batch carries that is about to be sent. n.mu is held.
func (g *group) noteLocked(b *batch) {
	n := g.n
	b.speaker, b.made = n.self, n.age()
	n.stats.made(b)
	for i := range b.urgent {
		switch c := &b.commands[i]; {
		case c.Op == wire.Open && g.sessions[c.Session] != nil:
			g.sessions[c.Session].batch = b.number
		case c.More != nil:
			g.calls.sent(c.More.Call, b.number)
		}
	}
}

func (g *group) encodeBatch(b *batch) []byte {
	if b.tried {
		g.prune(b)
	}
	b.tried = true
	_, renewal := g.nextRenewal()
	return g.n.encode(wire.Entry{Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Renewal: renewal, Batch: b.number, Commands: b.commands})
}

// prune takes out of a batch that is to be sent again what nobody waits for any more: it
// is not to be done when the cluster can be reached again. Should the batch have been
// applied as it was, the cancels and closes that follow in a later one take it back; what
// else was asked is done or not, as its caller was told.
func (g *group) prune(b *batch) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	b.commands = slices.DeleteFunc(b.commands, func(c wire.Command) bool { return g.unwantedLocked(&c) })
}

// unwantedLocked reports whether nobody waits any more for what a command asks. n.mu is held.
func (g *group) unwantedLocked(c *wire.Command) bool {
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
func (g *group) deliver(settled <-chan struct{}, build func() []byte) error {
	backoff := minBackoff
	for !isClosed(settled) {
		term := g.termNow()
		g.n.backend.Propose(term, g.index, build())
		if isClosed(settled) {
			break
		}
		backoff = cmp.Or(g.n.cfg.retryPause, backoff)
		if !g.n.later(backoff, settled, term.Done()) {
			return g.n.ctx.Err()
		}
		backoff = min(2*backoff, maxBackoff)
	}
	return nil
}
