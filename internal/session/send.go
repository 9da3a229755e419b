package session

import (
	"context"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// This file sends batches to the log. Each batch in flight has a sender goroutine, which proposes it until it is applied.
//
// There is one shortcut. If the backend can send without blocking and nothing is in flight, the goroutine that has work
// makes the first attempt itself, which saves two goroutine switches. Such an inline batch gets a sender only if it must
// be retransmitted.

// A sendConfig has the parameters of sending.
type sendConfig struct {
	window      int // how many batches of one group may be in flight
	idleSenders int // how many sender goroutines wait for work instead of exiting

	maxInline int                           // the most commands in an inline batch; 0 disables the shortcut
	push      func(group int, e wire.Entry) // sends an inline batch; a pointer argument would escape to the heap

	// The delays before a batch, or any other entry, is proposed again. A new leader or link cuts them short.
	batchRetry, retry backoff.Exponential
}

// noTimeout is a retry delay that never passes.
const noTimeout = time.Duration(1 << 60)

// An inlineBatch is a batch in flight that has no sender. Env.Mu guards it.
type inlineBatch struct {
	batch *batch       // nil if there is none
	timer *clock.Timer // starts the retransmission
}

func (b *inlineBatch) clear() {
	if b.batch = nil; b.timer != nil {
		b.timer.Stop()
	}
}

// canSendLocked reports whether commands are queued and may be sent.
func (g *Group) canSendLocked() bool {
	return !g.proposer.empty() && g.holder.ErrLocked() == nil && g.IsReady()
}

// dispatchLocked assigns another sender to the group, if it has queued commands and its window is not full.
func (g *Group) dispatchLocked() {
	hr, busy := g.holder, g.senders
	if g.inline.batch != nil {
		busy++
	}
	if busy >= hr.sending.window || !g.canSendLocked() {
		return
	}
	g.senders++
	if hr.resting > 0 {
		hr.resting--
		hr.work <- g // the buffer has capacity for each idle sender
		return
	}
	hr.Goroutines.Go(func() { hr.sendLoop(g) })
}

// dispatchInlineLocked is like dispatchLocked, but may return the next batch for the caller to send. The caller must pass
// the result to sendInline after it has released Env.Mu.
func (g *Group) dispatchInlineLocked() (e wire.Entry) {
	hr, p := g.holder, &g.proposer
	if len(p.sent) == 0 && p.asking()+p.acquiring()+len(p.urgent) <= hr.sending.maxInline && g.canSendLocked() {
		if b := p.next(); b != nil {
			g.noteLocked(b)
			g.inline.batch, e = b, g.entryLocked(b)
			g.armRetransmitLocked()
		}
	}
	g.dispatchLocked()
	return e
}

// sendInline sends the result of dispatchInlineLocked, which may be empty.
func (g *Group) sendInline(e *wire.Entry) {
	if e.Batch != 0 {
		g.holder.sending.push(g.Index, *e)
	}
}

func (g *Group) armRetransmitLocked() {
	switch delay := g.holder.sending.batchRetry.Min; {
	case delay == noTimeout:
	case g.inline.timer != nil:
		g.inline.timer.Reset(delay)
	default:
		g.inline.timer = g.holder.Clock.AfterFunc(delay, func() {
			g.holder.Mu.Lock()
			defer g.holder.Mu.Unlock()
			g.retransmitInlineLocked()
		})
	}
}

// retransmitInlineLocked gives the inline batch, if there is one, to a new sender.
func (g *Group) retransmitInlineLocked() {
	hr, b := g.holder, g.inline.batch
	if b == nil || hr.ErrLocked() != nil {
		return
	}
	g.inline.clear()
	b.settled, b.commands = make(chan struct{}), slices.Clone(b.commands) // the first attempt may still be reading them
	g.senders++
	hr.Goroutines.Go(func() {
		if g.deliverBatch(b) == nil {
			hr.sendLoop(g)
		}
	})
}

// resendLocked retransmits everything that is in flight, without delay.
func (g *Group) resendLocked() {
	g.termStop()
	g.termCtx, g.termStop = context.WithCancel(g.holder.Ctx)
	g.retransmitInlineLocked()
}

// settledLocked is called for each batch that is known to be applied. An inline batch has no sender that would go on to
// the next one, so the code that applied it must dispatch afterwards.
func (g *Group) settledLocked(b *batch) {
	if hr := g.holder; hr.observeLatency != nil {
		hr.observeLatency(hr.lane, hr.Age()-b.made)
	}
	if g.inline.batch == b {
		g.inline.clear()
	}
	g.settleReadyLocked()
}

// sendLoop is a sender. It sends the batches of g, one at a time, and then may wait to be assigned to another group.
func (hr *Manager) sendLoop(g *Group) {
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
			if g.deliverBatch(b) != nil {
				return
			}
		case stay:
			g = nil
		default:
			return
		}
	}
}

// nextBatch returns the next batch for a sender. If there is none, the sender leaves the group, and stay says whether it
// should wait for more work.
func (g *Group) nextBatch() (b *batch, stay bool) {
	hr := g.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if hr.ErrLocked() == nil && len(g.proposer.sent) < hr.sending.window {
		b = g.proposer.next()
	}
	if b == nil {
		g.senders--
		if stay = hr.resting < hr.sending.idleSenders; stay {
			hr.resting++
		}
		return nil, stay
	}
	b.settled = make(chan struct{})
	g.noteLocked(b)
	g.dispatchLocked()
	return b, true
}

// noteLocked records which session openings and calls a new batch carries.
func (g *Group) noteLocked(b *batch) {
	hr := g.holder
	b.speaker, b.made = hr.self, hr.Age()
	hr.stats.made(b)
	for i := range b.urgent {
		switch c := &b.commands[i]; {
		case c.Op == wire.Open && g.sessions[c.Session] != nil:
			g.sessions[c.Session].batch = b.number
		case c.Extras != nil:
			g.calls.sent(c.Extras.Call, b.number)
		}
	}
}

// entryLocked returns the log entry for one attempt to send a batch.
//
// A retransmission omits the commands that no caller waits for any longer, so that they do not take effect when the
// cluster becomes reachable again. If the first attempt was applied after all, the cancels and closes in a later batch
// undo them. Any other call takes effect or not, as its caller was told.
func (g *Group) entryLocked(b *batch) wire.Entry {
	if b.tried {
		b.commands = slices.DeleteFunc(b.commands, func(c wire.Command) bool { return g.unwantedLocked(&c) })
	}
	b.tried = true
	renewal, at := g.holder.policy.stampLocked(g, b)
	return wire.Entry{Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Renewal: renewal, At: at, Batch: b.number, Commands: b.commands}
}

// unwantedLocked reports whether the caller of a command has stopped waiting for it.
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
	case c.Op == wire.HandOver: // it releases the lock even if the transfer fails
		return false
	}
	return c.Extras != nil && c.Extras.Call != 0 && g.calls.under[c.Extras.Call] == nil
}

// deliverBatch proposes a batch until it is applied.
func (g *Group) deliverBatch(b *batch) error {
	return g.deliver(b.settled, g.holder.sending.batchRetry, func() []byte {
		g.holder.Mu.Lock()
		e := g.entryLocked(b)
		g.holder.Mu.Unlock()
		return wire.AppendEntry(nil, &e)
	})
}

// deliver proposes the entry that build returns until applied is closed, which happens when this process sees the entry's
// effects. It returns an error only when the node closes.
func (g *Group) deliver(applied <-chan struct{}, retry backoff.Exponential, build func() []byte) error {
	for !proc.IsClosed(applied) {
		term, sent := g.termNow(), g.holder.Age()
		g.holder.backend.Propose(term, g.Index, build())
		if proc.IsClosed(applied) {
			break
		}
		for wait := true; wait; wait = !proc.IsClosed(applied) && term.Err() == nil && g.inFlight(sent) {
			if !g.holder.Sleep(retry.Next(), applied, term.Done()) {
				return g.holder.Ctx.Err()
			}
		}
	}
	return nil
}

// retryRoundTrips is how many round trips pass before a proposal is repeated. It needs two: to the leader, and on to a quorum.
const retryRoundTrips = 3

// inFlight reports whether a proposal may still be on its way. Each copy is another entry for all replicas, so early retries
// would keep a congested path full.
func (g *Group) inFlight(sent time.Duration) bool {
	return g.holder.Age()-sent < retryRoundTrips*g.holder.backend.RoundTrip(g.Index)
}

// Flush waits until the commands are applied that calls left behind when their ctx ended. A later read then sees them.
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

// Flush flushes all groups.
func (hr *Manager) Flush(ctx context.Context) error {
	return proc.Parallel(hr.groups, func(g *Group) error { return g.Flush(ctx) })
}
