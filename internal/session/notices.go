package session

import (
	"encoding/json"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// Adopt settles what is under way from what a replica shows of its state, as after a snapshot, and sends the rest
// again. The replica shows nothing if it has just what the client said that it knows. The replica may be behind the one before. That does no harm: what it shows or tells a second time is
// about claims, calls and sessions whose numbers are never used again.
func (m *RemoteManager) Adopt(group int, excerpt []byte) error {
	g := m.remoteGroups[group]
	g.holder.Mu.Lock()
	former := g.verdicts // of another link, over which no decision comes any more
	g.verdicts = nil
	for o := range former {
		if batch := g.batchOf(o); batch != 0 && g.proposer.sent[batch] == nil {
			g.missedLocked(o)
		}
	}
	g.holder.Mu.Unlock()
	if len(excerpt) > 0 {
		if err := g.Machine.InstallClientSnapshot(excerpt); err != nil {
			return err
		}
	}
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	g.resendLocked()
	g.dispatchLocked()
	proc.Signal(g.holder.wanted)
	return nil
}

// resendSoonLocked is resendLocked after a pause, since what is missing may be under way. Env.Mu is held.
func (g *remoteGroup) resendSoonLocked() {
	if g.resending {
		return
	}
	g.resending = true
	g.holder.Clock.AfterFunc(backoff.DefaultMax/4, func() {
		g.holder.Mu.Lock()
		defer g.holder.Mu.Unlock()
		g.resending = false
		g.resendLocked()
	})
}

// ApplyNotices applies the effects that a replica reports, in log order, and may then send the next batch. notices must
// have all effects of an entry or none.
func (m *RemoteManager) ApplyNotices(group int, notices []wire.Notice) {
	m.remoteGroups[group].applyNotices(notices, func() {})
}

// applyNotices implements ApplyNotices. It calls afterLocked last, with Env.Mu still held.
func (g *remoteGroup) applyNotices(notices []wire.Notice, afterLocked func()) {
	var next wire.Entry
	g.Machine.Update(func() {
		hr := g.holder
		hr.Mu.Lock()
		defer hr.Mu.Unlock()
		hr.stats.entered()
		applied := make([]*batch, 0, limits.MaxInflightBatches)
		for i := range notices {
			e := protocol.EffectOf(&notices[i])
			if e.Session.Replica != hr.self.Replica || e.Session.Epoch != hr.self.Epoch {
				continue
			}
			if b := g.proposer.sent[e.N]; b != nil && e.Kind == lockfsm.Batch && e.Cause == 0 {
				applied = append(applied, b)
			}
			g.applyNoticeLocked(&e, (*noticeSource)(&notices[i]))
		}
		for _, b := range applied { // all effects of its entry were among the notices
			g.missLocked(b)
		}
		next = g.dispatchInlineLocked()
		afterLocked()
	})
	g.sendInline(&next)
}

func (g *remoteGroup) applyNoticeLocked(e *lockfsm.Effect, n *noticeSource) {
	switch {
	case e.Kind == lockfsm.Batch && e.Cause == lockfsm.CauseUnknownProcess: // the next link starts a new incarnation
	case e.Kind == lockfsm.Batch && e.Cause == lockfsm.CauseGap:
		g.resendSoonLocked()
	default:
		g.applyOwnLocked(e, n)
	}
	if e.Kind == lockfsm.Queued {
		if c := g.claimLocked(e); c != nil {
			c.aside().queued = n.held()
		}
	}
}

// missLocked finds what a replica took out of a batch before it was applied: it had no effect, and never will
// have one under its number. Env.Mu is held.
func (g *remoteGroup) missLocked(b *batch) {
	for i := range b.commands {
		switch c := &b.commands[i]; {
		case c.Op == wire.Acquire, c.Op == wire.Take, c.Op == wire.Linger:
			if o := (protocol.RequestID{Group: g.Index, Session: c.Session, Hold: c.Hold}); len(g.verdicts) > 0 || g.claimOf(o) != nil {
				g.missedLocked(o)
			}
		case c.Extras != nil && c.Extras.Call != 0:
			g.missedLocked(protocol.RequestID{Group: g.Index, Call: c.Extras.Call})
		}
	}
}

// missedLocked tells a call why it was refused, or asks again under another number. Env.Mu is held.
func (g *remoteGroup) missedLocked(o protocol.RequestID) {
	v, why := g.verdicts[o], error(nil)
	if v != nil {
		why = v.Err()
	}
	switch c, x := g.claimOf(o), g.calls.under[o.Call]; {
	case c == nil && x == nil:
	case v != nil && v.Pending:
		return
	case c != nil && why != nil:
		g.holder.stats.refused(v.Kind())
		c.refuseLocked(why)
	case c != nil:
		c.askLocked()
	case why != nil:
		x.refused = why
		g.calls.answer(o.Call, Reply{})
	default:
		x.batch = 0
		g.proposer.ask(x.command)
	}
	delete(g.verdicts, o)
}

// claimOf returns an acquire that was sent and has had no answer, or nil. Env.Mu is held.
func (g *remoteGroup) claimOf(o protocol.RequestID) *claim {
	if p := g.sessions[o.Session]; p != nil {
		if c := p.claims.get(o.Hold); c != nil && c.state() == claimSent {
			return c
		}
	}
	return nil
}

// batchOf returns which batch carries a request that has had no answer, or 0. Env.Mu is held.
func (g *remoteGroup) batchOf(o protocol.RequestID) uint64 {
	if c := g.claimOf(o); c != nil {
		return c.batch
	} else if x := g.calls.under[o.Call]; x != nil {
		return x.batch
	}
	return 0
}

// ApplyVerdict notes a verdict. It takes effect once the batch was applied: another replica may have let the request pass.
func (m *RemoteManager) ApplyVerdict(v *protocol.RequestRejection) {
	g := m.remoteGroups[v.Group]
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	batch := g.batchOf(v.RequestID)
	if batch == 0 {
		return
	}
	if g.verdicts == nil {
		g.verdicts = make(map[protocol.RequestID]*protocol.RequestRejection)
	}
	g.verdicts[v.RequestID] = v
	if g.proposer.sent[batch] == nil {
		g.missedLocked(v.RequestID)
	}
}

// A noticeSource is the effectSource of one notice.
type noticeSource wire.Notice

// held decodes what the replica has reported about the lock's holders.
func (n *noticeSource) held() *locktype.HeldError {
	e := new(locktype.HeldError)
	if json.Unmarshal([]byte(n.Detail), e) != nil {
		e.Name = strings.Clone(n.Name)
	}
	return e
}

func (n *noticeSource) heldError(*claim, string) error { return n.held() }

func (n *noticeSource) lockMode(string) (mode queue.Mode, limit int, ok bool) {
	held := n.held()
	return held.Mode, held.Limit, true
}

func (n *noticeSource) permits(*claim) []int { return machine.Permits(n.Slots) }
