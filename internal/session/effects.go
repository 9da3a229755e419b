package session

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// BeginEntryLocked is called before the effects of an entry, or a new state, are applied.
func (g *Group) BeginEntryLocked() { g.holder.stats.entered() }

// ApplyLocked acts on an effect that the replica in this process has applied. The state machine's lock and Env.Mu are held.
func (g *Group) ApplyLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Restored:
		g.restoredPartLocked(e)
	case lockfsm.Ended:
		g.holder.stats.ended(e.Cause)
	}
	if e.Session.Replica == g.holder.self.Replica && e.Session.Epoch == g.holder.self.Epoch {
		g.applyOwnLocked(e, stateSource{g.Machine})
	}
}

// applyOwnLocked acts on an effect of this process's own.
func (g *Group) applyOwnLocked(e *lockfsm.Effect, src effectSource) {
	switch e.Kind {
	case lockfsm.Booted:
		if e.Cause != 0 {
			g.holder.FailLocked(errReplaced(g.holder.self))
			return
		}
		g.begunLocked()
	case lockfsm.Renewed:
		if g.heartbeat.ack(e.N) {
			g.holder.policy.renewedLocked(g, time.Duration(e.Hold)*time.Millisecond)
		}
	case lockfsm.Batch:
		g.batchAppliedLocked(e)
	case lockfsm.Opened:
		g.confirmLocked(g.sessions[e.Session.Seq])
	case lockfsm.Ended:
		if p := g.sessions[e.Session.Seq]; p != nil {
			g.holder.forgetPartLocked(p, machine.EffectError(e))
		}
	case lockfsm.Granted:
		if c := g.claimLocked(e); c != nil {
			c.grantLocked(e.Name, e.Token, e.N > 0, src)
		}
	case lockfsm.Queued:
		if c := g.claimLocked(e); c != nil {
			c.standLocked()
		}
	case lockfsm.Refused:
		g.refuseLocked(g.claimLocked(e), e.Name, e.Cause, src)
	case lockfsm.Lost, lockfsm.Left:
		if c := g.claimLocked(e); c != nil {
			c = c.presentLocked()
			if e.Cause != 0 { // 0 for a wait that its caller gave up
				c.endLocked(machine.EffectError(e))
			}
			c.goneLocked()
		}
	case lockfsm.Released, lockfsm.NotFound, lockfsm.Kept:
		if c := g.claimLocked(e); c != nil {
			c.presentLocked().goneLocked()
		}
	case lockfsm.Recalled:
		if c := g.claimLocked(e); c != nil {
			c.settleLocked()
		}
	case lockfsm.Downgraded:
		if c := g.claimLocked(e); c != nil {
			c.moreLocked().Mode = queue.Shared
		}
	case lockfsm.YieldRequested:
		if c := g.claimLocked(e); c != nil {
			if c = c.settleLocked(); c.granted() {
				audit, _ := machine.AuditOf(e.Note)
				c.passOnLocked(locktype.YieldRequest{Audit: audit})
			}
		}
	case lockfsm.CallCompleted:
		if x := g.calls.under[e.Hold]; x != nil && x.answer == nil {
			g.holder.undo(g.Index, &x.command, e.N)
		}
		g.calls.answer(e.Hold, Reply{Cause: e.Cause, Hold: e.N})
	}
}

// extendAllLocked extends the local lease of all sessions. It returns false if an inherited session may need the very next
// renewal to be confirmed.
func (g *Group) extendAllLocked() (complete bool) {
	complete = true
	for _, p := range g.sessions {
		if p.former && !p.opened {
			g.confirmLocked(p)
			complete = false
		}
		g.holder.extendLocked(p)
	}
	return complete
}

// batchAppliedLocked ends the sending of a batch that was applied, now or before. One that came
// too early is sent again by its loop. One of an incarnation that is over means that the
// directory is open elsewhere too.
func (g *Group) batchAppliedLocked(e *lockfsm.Effect) {
	switch e.Cause {
	case lockfsm.CauseUnknownProcess:
		g.holder.FailLocked(errReplaced(g.holder.self))
	case lockfsm.CauseGap:
	default:
		g.holder.stats.settled(g.proposer.sent[e.N])
		g.proposer.settle(e.N)
	}
}

func errReplaced(self sessions.ID) error {
	return fmt.Errorf("%w: another process has opened replica %d after this one (epoch %d): was the directory copied?",
		errs.ErrDirectory, self.Replica, self.Epoch)
}

// confirmLocked notes that the group has opened a session.
func (g *Group) confirmLocked(p *groupSession) {
	if p == nil || p.opened || p.state == sessionOver {
		return
	}
	// This incarnation has renewed nothing yet, or has not seen in which other groups there is something of the session.
	if p.former && (g.heartbeat.since == 0 || slices.ContainsFunc(g.holder.groups, func(x *Group) bool { return !x.inherited })) {
		return
	}
	p.opened, p.state = true, sessionOpen
	g.holder.extendLocked(p)
	// What was inherited is held in groups already: nobody is to rely on it until each of them has renewed it.
	if !proc.IsClosed(p.settled) &&
		(!p.former || !slices.ContainsFunc(p.inGroups, func(x *groupSession) bool { return x != nil && !x.opened })) {
		close(p.settled)
	}
	proc.Signal(g.holder.wanted)
}

// claimLocked returns the claim that an effect is about, or nil.
func (g *Group) claimLocked(e *lockfsm.Effect) *claim {
	if p := g.sessions[e.Session.Seq]; p != nil {
		return p.claims.get(e.Hold)
	}
	return nil
}

// refuseLocked tells a call why it cannot have the lock: of several, the one named.
func (g *Group) refuseLocked(c *claim, name string, why lockfsm.Cause, src effectSource) {
	if c == nil {
		return
	}
	if !c.unanswered() {
		c.goneLocked()
		return
	}
	g.holder.stats.refused(refusalOf(why))
	switch why {
	case lockfsm.CauseHeld:
		c.refuseLocked(src.heldError(c, name))
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		if mode, limit, ok := src.lockMode(name); ok {
			c.refuseLocked(modeError(c, name, mode, limit))
		} else {
			c.refuseLocked(errs.ErrMode)
		}
	default:
		c.refuseLocked(machine.ErrorOf(why))
	}
}

// modeError tells in which mode a name is in use.
func modeError(c *claim, name string, mode queue.Mode, limit int) error {
	e := &locktype.ModeError{Name: strings.Clone(name), Mode: mode, Limit: limit, AskedMode: queue.Exclusive}
	if m := c.more.Load(); m != nil {
		e.AskedMode, e.AskedLimit = m.Mode, m.Limit
	}
	return e
}
