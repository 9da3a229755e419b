package quorumlock

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// beginEntryLocked is called before the effects of an entry, or a new state, are applied.
func (g *group) beginEntryLocked() { g.n.stats.entered() }

// applyLocked acts on an effect that the replica in this process has applied. The state machine's lock and n.mu are held.
func (g *group) applyLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Restored:
		g.restoredPartLocked(e)
	case lockfsm.Ended:
		g.n.stats.ended(e.Cause)
	}
	if e.Session.Replica == g.n.self.Replica && e.Session.Epoch == g.n.self.Epoch {
		g.applyOwnLocked(e)
	}
}

// applyOwnLocked acts on an effect of this process's own.
func (g *group) applyOwnLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Booted:
		if e.Cause != 0 {
			g.n.failLocked(errReplaced(g.n.self))
			return
		}
		g.begunLocked()
	case lockfsm.Renewed:
		g.acknowledgedLocked(e)
	case lockfsm.Batch:
		g.batchAppliedLocked(e)
	case lockfsm.Opened:
		g.confirmLocked(g.sessions[e.Session.Seq])
	case lockfsm.Ended:
		if p := g.sessions[e.Session.Seq]; p != nil {
			g.n.forgetPartLocked(p, endOf(e))
		}
	case lockfsm.Granted:
		if c := g.claimLocked(e); c != nil {
			c.grantLocked(e.Name, e.Token, e.N > 0)
		}
	case lockfsm.Queued:
		if c := g.claimLocked(e); c != nil {
			c.standLocked()
			if g.told != nil {
				c.aside().queued = g.heldLocked()
			}
		}
	case lockfsm.Refused:
		g.refuseLocked(g.claimLocked(e), e.Name, e.Cause)
	case lockfsm.Lost, lockfsm.Left:
		if c := g.claimLocked(e); c != nil {
			c = c.presentLocked()
			if e.Cause != 0 { // 0 for a wait that its caller gave up
				c.endLocked(endOf(e))
			}
			c.goneLocked()
		}
	case lockfsm.Released, lockfsm.Gone, lockfsm.Kept:
		if c := g.claimLocked(e); c != nil {
			c.presentLocked().goneLocked()
		}
	case lockfsm.Recalled:
		if c := g.claimLocked(e); c != nil {
			c.settleLocked()
		}
	case lockfsm.Downgraded:
		if c := g.claimLocked(e); c != nil {
			c.moreLocked().mode = queue.Shared
		}
	case lockfsm.Asked:
		if c := g.claimLocked(e); c != nil {
			if c = c.settleLocked(); c.granted() {
				audit, _ := auditOf(e.Note)
				c.passOnLocked(YieldRequest{Audit: audit})
			}
		}
	case lockfsm.Answered:
		if x := g.calls.under[e.Hold]; x != nil && x.answer == nil {
			g.n.undo(g.index, &x.command, e.N)
		}
		g.calls.answer(e.Hold, reply{why: e.Cause, hold: e.N})
	}
}

func (g *group) acknowledgedLocked(e *lockfsm.Effect) {
	if g.heartbeat.ack(e.N) {
		g.heartbeat.span = trusted(time.Duration(e.Hold) * time.Millisecond)
		for _, p := range g.sessions {
			if p.former {
				g.confirmLocked(p)
			}
			g.n.extendLocked(p)
		}
	}
}

// batchAppliedLocked ends the sending of a batch that was applied, now or before. One that came
// too early is sent again by its loop. One of an incarnation that is over means that the
// directory is open elsewhere too.
func (g *group) batchAppliedLocked(e *lockfsm.Effect) {
	switch e.Cause {
	case lockfsm.CauseStranger:
		if g.told == nil { // a client begins anew with its next link
			g.n.failLocked(errReplaced(g.n.self))
		}
	case lockfsm.CauseGap:
		if g.told != nil {
			g.resendSoonLocked()
		}
	default:
		g.n.stats.settled(g.proposer.sent[e.N])
		g.proposer.settle(e.N)
	}
}

func errReplaced(self sessions.ID) error {
	return fmt.Errorf("%w: another process has opened replica %d after this one (epoch %d): was the directory copied?",
		ErrDirectory, self.Replica, self.Epoch)
}

// confirmLocked notes that the group has opened a session.
func (g *group) confirmLocked(p *groupSession) {
	if p == nil || p.opened || p.state == sessionOver {
		return
	}
	// This incarnation has renewed nothing yet, or has not seen in which other groups there is something of the session.
	if p.former && (g.heartbeat.since == 0 || slices.ContainsFunc(g.n.groups, func(x *group) bool { return !x.inherited })) {
		return
	}
	p.opened, p.state = true, sessionOpen
	g.n.extendLocked(p)
	// What was inherited is held in groups already: nobody is to rely on it until each of them has renewed it.
	if !isClosed(p.settled) && (!p.former || !slices.ContainsFunc(p.inGroups, func(x *groupSession) bool { return x != nil && !x.opened })) {
		close(p.settled)
	}
	nudge(g.n.wanted)
}

// claimLocked returns the claim that an effect is about, or nil.
func (g *group) claimLocked(e *lockfsm.Effect) *claim {
	if p := g.sessions[e.Session.Seq]; p != nil {
		return p.claims.get(e.Hold)
	}
	return nil
}

// refuseLocked tells a call why it cannot have the lock: of several, the one named.
func (g *group) refuseLocked(c *claim, name string, why lockfsm.Cause) {
	if c == nil {
		return
	}
	if !c.unanswered() {
		c.goneLocked()
		return
	}
	g.n.stats.refused(refusalOf(why))
	switch state := g.fsm.viewLocked(); why {
	case lockfsm.CauseHeld:
		if g.told != nil {
			c.refuseLocked(g.heldLocked())
			return
		}
		c.refuseLocked(heldError(state, c.inLog(state), name))
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		if g.told != nil {
			held := g.heldLocked()
			c.refuseLocked(modeError(c, name, held.Mode, held.Limit))
			return
		}
		l := state.Queue(name)
		if l == nil {
			c.refuseLocked(ErrMode)
			return
		}
		c.refuseLocked(modeError(c, name, modeOf(l), int(l.Limit())))
	default:
		c.refuseLocked(errorOf(why))
	}
}

// modeError tells in which mode a name is in use.
func modeError(c *claim, name string, mode queue.Mode, limit int) error {
	e := &ModeError{Name: strings.Clone(name), Mode: mode, Limit: limit, AskedMode: queue.Exclusive}
	if m := c.more.Load(); m != nil {
		e.AskedMode, e.AskedLimit = m.mode, m.limit
	}
	return e
}
