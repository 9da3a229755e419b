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

// This file matches effects, the results that the state machine produces for a log entry, with the sessions, lock
// requests and calls of this process.

// BeginEntryLocked records the current time for the statistics. It must be called before the effects of a log entry, or
// a snapshot, are applied.
func (g *Group) BeginEntryLocked() { g.manager.stats.recordEntry() }

// ApplyLocked handles one effect of a log entry that the local replica has applied. The caller must hold the state
// machine's lock and Env.Mu.
func (g *Group) ApplyLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Restored:
		g.handleRestoredLocked(e)
	case lockfsm.Ended:
		g.manager.stats.recordSessionEnd(e.Cause)
	}
	if e.Session.Replica == g.manager.self.Replica && e.Session.Epoch == g.manager.self.Epoch {
		g.applyOwnLocked(e, stateSource{g.Machine})
	}
}

// applyOwnLocked handles an effect that concerns this process: it updates the session, lock request, batch or call that
// the effect refers to, and wakes the waiting caller.
func (g *Group) applyOwnLocked(e *lockfsm.Effect, src effectSource) {
	switch e.Kind {
	case lockfsm.Booted:
		if e.Cause != 0 {
			g.manager.FailLocked(errReplaced(g.manager.self))
			return
		}
		g.markBootedLocked()
	case lockfsm.Renewed:
		// N is the renewal's number. In the fast tier, RequestSeq carries the remaining lease of the replica that serves
		// the locks, in milliseconds.
		if g.heartbeat.ack(e.N) {
			g.manager.policy.renewedLocked(g, time.Duration(e.RequestSeq)*time.Millisecond)
		}
	case lockfsm.Batch:
		g.batchAppliedLocked(e)
	case lockfsm.Opened:
		g.confirmLocked(g.sessions[e.Session.Seq])
	case lockfsm.Ended:
		if gs := g.sessions[e.Session.Seq]; gs != nil {
			g.manager.removeGroupSessionLocked(gs, machine.EffectError(e))
		}
	case lockfsm.Granted:
		if req := g.requestLocked(e); req != nil {
			req.grantLocked(e.Name, e.Token, e.N > 0, src) // N > 0: this process may cache the lock (Linger)
		}
	case lockfsm.Queued:
		if req := g.requestLocked(e); req != nil {
			req.markQueuedLocked()
		}
	case lockfsm.Refused:
		g.rejectLocked(g.requestLocked(e), e.Name, e.Cause, src)
	case lockfsm.Lost, lockfsm.Dequeued: // Dequeued: a waiter left the queue without the lock
		if req := g.requestLocked(e); req != nil {
			req = req.uncacheLocked()
			if e.Cause != 0 { // 0 means that the caller canceled the wait
				req.terminateLocked(machine.EffectError(e))
			}
			req.finishLocked()
		}
	case lockfsm.Released, lockfsm.NotFound, lockfsm.Retained: // Retained: released, but unavailable until MinHold elapses
		if req := g.requestLocked(e); req != nil {
			req.uncacheLocked().finishLocked()
		}
	case lockfsm.Recalled: // another request waits for a cached lock
		if req := g.requestLocked(e); req != nil {
			req.writeBackLocked()
		}
	case lockfsm.Downgraded:
		if req := g.requestLocked(e); req != nil {
			req.ensureDetailsLocked().Mode = queue.Shared
		}
	case lockfsm.YieldRequested:
		if req := g.requestLocked(e); req != nil {
			if req = req.writeBackLocked(); req.wasGranted() {
				audit, _ := machine.AuditOf(e.Note) // who asked, and why
				req.notifyYieldLocked(locktype.YieldRequest{Audit: audit})
			}
		}
	case lockfsm.CallCompleted: // RequestSeq is the call's number
		if pc := g.calls.pending[e.RequestSeq]; pc != nil && pc.reply == nil {
			g.manager.onAbandoned(g.Index, &pc.command, e.N)
		}
		g.calls.complete(e.RequestSeq, Reply{Cause: e.Cause, Result: e.N})
	}
}

// extendAllLocked extends the local lease of all sessions, the time for which this process may use their locks. It
// returns false if the next renewal must not be skipped, because a session inherited from the previous incarnation (run
// of the process) may need it to be confirmed.
func (g *Group) extendAllLocked() (complete bool) {
	complete = true
	for _, gs := range g.sessions {
		if gs.awaitingTakeover && !gs.opened {
			g.confirmLocked(gs)
			complete = false
		}
		g.manager.extendLeaseLocked(gs)
	}
	return complete
}

// batchAppliedLocked handles the state machine's result for a batch. A batch that was applied, now or earlier, is
// acknowledged. A batch that arrived out of order is left for its sender to retransmit. If the state machine does not
// know this incarnation, another process has opened the same directory, and the manager fails.
func (g *Group) batchAppliedLocked(e *lockfsm.Effect) {
	switch e.Cause {
	case lockfsm.CauseUnknownProcess:
		g.manager.FailLocked(errReplaced(g.manager.self))
	case lockfsm.CauseGap:
	default:
		g.manager.stats.recordBatchApplied(g.proposer.sent[e.N])
		g.proposer.ack(e.N)
	}
}

func errReplaced(self sessions.ID) error {
	return fmt.Errorf("%w: another process has opened replica %d after this one (epoch %d): was the directory copied?",
		errs.ErrDirectory, self.Replica, self.Epoch)
}

// confirmLocked records that the group has opened a session, and starts its local lease.
func (g *Group) confirmLocked(gs *groupSession) {
	if gs == nil || gs.opened || gs.state == sessionEnded {
		return
	}
	// An inherited session must wait until this incarnation has been renewed, and has learned which other groups have
	// the session.
	if gs.awaitingTakeover && (g.heartbeat.ackedSentAt == 0 || slices.ContainsFunc(g.manager.groups, func(x *Group) bool { return !x.inherited })) {
		return
	}
	gs.opened, gs.state = true, sessionOpen
	g.manager.extendLeaseLocked(gs)
	// An inherited session already holds locks, so it must not be used until each of its groups has renewed it.
	if !proc.IsClosed(gs.confirmed) &&
		(!gs.awaitingTakeover || !slices.ContainsFunc(gs.inGroups, func(x *groupSession) bool { return x != nil && !x.opened })) {
		close(gs.confirmed)
	}
	proc.Signal(g.manager.renewWake)
}

// requestLocked returns the lock request that an effect refers to, or nil.
func (g *Group) requestLocked(e *lockfsm.Effect) *lockRequest {
	if gs := g.sessions[e.Session.Seq]; gs != nil {
		return gs.requests.get(e.RequestSeq)
	}
	return nil
}

// rejectLocked fails a lock request with the error for cause. name is the lock that caused the rejection.
func (g *Group) rejectLocked(req *lockRequest, name string, cause lockfsm.Cause, src effectSource) {
	if req == nil {
		return
	}
	if !req.awaitingResult() {
		req.finishLocked()
		return
	}
	g.manager.stats.recordRefusal(refusalOf(cause))
	switch cause {
	case lockfsm.CauseHeld:
		req.rejectLocked(src.heldError(req, name))
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		if mode, limit, ok := src.lockMode(name); ok {
			req.rejectLocked(modeError(req, name, mode, limit))
		} else {
			req.rejectLocked(errs.ErrMode)
		}
	default:
		req.rejectLocked(machine.ErrorOf(cause))
	}
}

// modeError returns the error for a request whose mode or limit conflicts with the lock's current use.
func modeError(req *lockRequest, name string, mode queue.Mode, limit int) error {
	e := &locktype.ModeError{Name: strings.Clone(name), Mode: mode, Limit: limit, AskedMode: queue.Exclusive}
	if d := req.details.Load(); d != nil {
		e.AskedMode, e.AskedLimit = d.Mode, d.Limit
	}
	return e
}
