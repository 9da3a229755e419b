package quorumlock

import (
	"encoding/json"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// noticeState is the state of a group whose effects come over a link.
type noticeState struct {
	told      *wire.Notice         // the effect that is applied; nil for one of the replica in this process
	resending bool                 // it is about to send again what is under way
	verdicts  map[omitted]*verdict // on what was left out of batches
}

// adopt settles what is under way from what a replica shows of its state, as after a snapshot, and sends the rest
// again. The replica shows nothing if it has just what the client said that it knows. The replica may be behind the one before. That does no harm: what it shows or tells a second time is
// about claims, calls and sessions whose numbers are never used again.
func (g *group) adopt(excerpt []byte) error {
	g.n.mu.Lock()
	former := g.verdicts // of another link, over which no decision comes any more
	g.verdicts = nil
	for o := range former {
		if batch := g.batchOf(o); batch != 0 && g.proposer.sent[batch] == nil {
			g.missedLocked(o)
		}
	}
	g.n.mu.Unlock()
	if len(excerpt) > 0 {
		if err := g.fsm.show(excerpt); err != nil {
			return err
		}
	}
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.resendLocked()
	nudge(g.n.wanted)
	return nil
}

// resendSoonLocked is resendLocked after a pause, since what is missing may be under way. n.mu is held.
func (g *group) resendSoonLocked() {
	if g.resending {
		return
	}
	g.resending = true
	g.n.clk.AfterFunc(maxBackoff/4, func() {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		g.resending = false
		g.resendLocked()
	})
}

// applyNotices acts on effects that a replica tells of, in the order of the log. In a slot it then sends the next batch.
func (g *group) applyNotices(notices []wire.Notice) {
	var next wire.Entry
	g.fsm.change(func() {
		n := g.n
		n.mu.Lock()
		defer n.mu.Unlock()
		n.stats.entered()
		g.pushes = true
		defer func() { g.told, g.pushes = nil, false }()
		applied := make([]*batch, 0, window)
		for i := range notices {
			e := effectOf(&notices[i])
			if e.Session.Replica != n.self.Replica || e.Session.Epoch != n.self.Epoch {
				continue
			}
			if b := g.proposer.sent[e.N]; b != nil && e.Kind == lockfsm.Batch && e.Cause == 0 {
				applied = append(applied, b)
			}
			g.told = &notices[i]
			g.applyOwnLocked(&e)
		}
		for _, b := range applied { // and all effects of its entry were among the notices
			g.missLocked(b)
		}
		next = g.nextPushLocked()
	})
	g.sendEntry(&next)
}

// missLocked finds what a replica took out of a batch before it was applied: it had no effect, and never will
// have one under its number. n.mu is held.
func (g *group) missLocked(b *batch) {
	for i := range b.commands {
		switch c := &b.commands[i]; {
		case c.Op == wire.Acquire, c.Op == wire.Take, c.Op == wire.Linger:
			if o := (omitted{Group: g.index, Session: c.Session, Hold: c.Hold}); len(g.verdicts) > 0 || g.claimOf(o) != nil {
				g.missedLocked(o)
			}
		case c.More != nil && c.More.Call != 0:
			g.missedLocked(omitted{Group: g.index, Call: c.More.Call})
		}
	}
}

// missedLocked tells a call why it was refused, or asks again under another number. n.mu is held.
func (g *group) missedLocked(o omitted) {
	v, why := g.verdicts[o], error(nil)
	if v != nil {
		why = v.err()
	}
	switch c, x := g.claimOf(o), g.calls.under[o.Call]; {
	case c == nil && x == nil:
	case v != nil && v.Late:
		return
	case c != nil && why != nil:
		g.n.stats.refused(v.kind())
		c.refuseLocked(why)
	case c != nil:
		c.askLocked()
	case why != nil:
		x.refused = why
		g.calls.answer(o.Call, reply{})
	default:
		x.batch = 0
		g.proposer.ask(x.command)
	}
	delete(g.verdicts, o)
}

// claimOf returns an acquire that was sent and has had no answer, or nil. n.mu is held.
func (g *group) claimOf(o omitted) *claim {
	if p := g.sessions[o.Session]; p != nil {
		if c := p.claims.get(o.Hold); c != nil && c.state() == claimSent {
			return c
		}
	}
	return nil
}

// batchOf returns which batch carries a request that has had no answer, or 0. n.mu is held.
func (g *group) batchOf(o omitted) uint64 {
	if c := g.claimOf(o); c != nil {
		return c.batch
	} else if x := g.calls.under[o.Call]; x != nil {
		return x.batch
	}
	return 0
}

// judge notes a verdict. It takes effect once the batch was applied: another replica may have let the request pass.
func (g *group) judge(v *verdict) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	batch := g.batchOf(v.omitted)
	if batch == 0 {
		return
	}
	if g.verdicts == nil {
		g.verdicts = make(map[omitted]*verdict)
	}
	g.verdicts[v.omitted] = v
	if g.proposer.sent[batch] == nil {
		g.missedLocked(v.omitted)
	}
}

// heldLocked returns what a replica told of who has a lock. n.mu is held.
func (g *group) heldLocked() *HeldError {
	e := new(HeldError)
	if json.Unmarshal([]byte(g.told.Detail), e) != nil {
		e.Name = string([]byte(g.told.Name))
	}
	return e
}
