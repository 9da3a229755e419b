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
// requests and calls of this process. A call is a command that expects a reply, other than a lock request or the
// opening or closing of a session.
//
// The meaning of an effect's field N depends on its Kind. RequestSeq is the number of a lock request, except in Renewed
// and CallCompleted, which reuse the field.

// RecordApplyTimeLocked records the current time for the statistics. It must be called before the effects of a log
// entry, or a snapshot, are applied.
func (g *Group) RecordApplyTimeLocked() { g.manager.stats.recordEntry() }

// HandleEffectLocked handles one effect of a log entry that the local replica has applied. The caller must hold the
// state machine's lock and Manager.Mu.
func (g *Group) HandleEffectLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.RestoreResult:
		g.handleRestoredLocked(e)
	case lockfsm.Ended:
		g.manager.stats.recordSessionEnd(e.Cause)
	}
	if e.Session.Replica == g.manager.self.Replica && e.Session.Epoch == g.manager.self.Epoch {
		g.handleOwnEffectLocked(e, machineDetails{g.Machine})
	}
}

// handleOwnEffectLocked handles an effect that concerns this process: it updates the session, lock request, batch or
// call that the effect refers to, and wakes the waiting caller.
func (g *Group) handleOwnEffectLocked(e *lockfsm.Effect, src effectDetails) {
	switch e.Kind {
	case lockfsm.Booted: // the entry with which this process registered at startup was applied
		if e.Cause != lockfsm.NoCause { // a process with the same replica ID has registered since
			g.manager.FailLocked(errReplaced(g.manager.self))
			return
		}
		g.markRegisteredLocked()
	case lockfsm.Renewed:
		// In the in-memory fast tier, one replica serves each slot (shard) under a lease. RequestSeq carries the
		// milliseconds left of that lease.
		renewalNumber, slotLeaseLeft := e.N, time.Duration(e.RequestSeq)*time.Millisecond
		if g.ackRenewalLocked(renewalNumber) {
			g.manager.leasePolicy.onRenewalLocked(g, slotLeaseLeft)
		}
	case lockfsm.BatchApplied:
		g.batchAppliedLocked(e)
	case lockfsm.Opened:
		g.confirmLocked(g.sessions[e.Session.Seq])
	case lockfsm.Ended:
		if gs := g.sessions[e.Session.Seq]; gs != nil {
			g.manager.removeGroupSessionLocked(gs, machine.EffectError(e))
		}
	case lockfsm.Granted:
		if req := g.requestLocked(e); req != nil {
			mayCache := e.N > 0 // this process may keep the lock after its release, for its next caller
			req.grantLocked(e.Name, e.Token, mayCache, src)
		}
	case lockfsm.Queued:
		if req := g.requestLocked(e); req != nil {
			req.markQueuedLocked()
		}
	case lockfsm.Refused:
		g.rejectLocked(g.requestLocked(e), e.Name, e.Cause, src)
	case lockfsm.Lost, lockfsm.Dequeued: // Dequeued: a waiter left the queue without the lock
		g.lostLocked(e)
	case lockfsm.Released, lockfsm.NotFound, lockfsm.RetainedForMinHold: // Retained: released, but unavailable until MinHold elapses
		g.releasedLocked(e)
	case lockfsm.Recalled: // another request waits for a cached lock
		if req := g.requestLocked(e); req != nil {
			req.stopCachingLocked()
		}
	case lockfsm.Downgraded:
		if req := g.requestLocked(e); req != nil {
			req.ensureDetailsLocked().Mode = queue.Shared
		}
	case lockfsm.YieldRequested:
		if req := g.requestLocked(e); req != nil {
			req = req.stopCachingLocked()
			audit, _ := machine.AuditOf(e.Note) // who asked, and why
			if isOnlyRecall := audit.By == ""; !isOnlyRecall && req.wasGranted() {
				req.notifyYieldLocked(locktype.YieldRequest{Audit: audit})
			}
		}
	case lockfsm.CallCompleted:
		callNumber, result := e.RequestSeq, e.N
		if pc := g.calls.pending[callNumber]; pc != nil && pc.reply == nil { // no reply channel: the caller has given up
			g.manager.undoAbandonedCall(g.Index, &pc.command)
		}
		g.calls.complete(callNumber, Reply{Cause: e.Cause, Result: result})
	}
}

// lostLocked handles the end of a hold or a wait without a release.
func (g *Group) lostLocked(e *lockfsm.Effect) {
	req := g.requestLocked(e)
	if req == nil {
		if e.Cause == lockfsm.CauseRevoked {
			g.manager.guarantees.recordRevocationLocked(e.RequestSeq)
		}
		return
	}
	// A cached lock may have passed to a later caller in this process. Continue with that caller's request.
	req = req.dropFromCacheLocked()
	if e.Cause != lockfsm.NoCause { // otherwise the caller has canceled the wait
		req.endLocallyLocked(machine.EffectError(e))
	}
	req.markDoneLocked()
}

// releasedLocked handles the result of a release.
func (g *Group) releasedLocked(e *lockfsm.Effect) {
	req := g.requestLocked(e)
	if req == nil {
		return
	}
	if !req.released && e.Kind == lockfsm.Released {
		g.manager.guarantees.recordFreedLocked(req)
	}
	req.dropFromCacheLocked().markDoneLocked()
}

// extendLeasesLocked extends the local lease of all sessions, the time for which this process may use their locks. The
// loop is costly with many sessions, so if maySkipNext is true, the caller need not call it again for a renewal that
// closely follows this one.
//
// A session that awaits takeover was inherited from the previous incarnation (run) of this process, and becomes open
// only through a renewal. If there is such a session, maySkipNext is false: confirmLocked may be unable to open it yet,
// and must then try again at the next renewal.
func (g *Group) extendLeasesLocked() (maySkipNext bool) {
	maySkipNext = true
	for _, gs := range g.sessions {
		if gs.awaitingTakeover && !gs.openedInGroup {
			g.confirmLocked(gs)
			maySkipNext = false
		}
		g.manager.extendLeaseLocked(gs)
	}
	return maySkipNext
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
		g.manager.stats.recordBatchApplied(g.proposer.inFlight[e.N])
		g.proposer.ack(e.N) // N is the batch's number
	}
}

func errReplaced(self sessions.ID) error {
	return fmt.Errorf("%w: another process has opened replica %d after this one (epoch %d): was the directory copied?",
		errs.ErrDirectory, self.Replica, self.Epoch)
}

// confirmLocked records that this group has opened a session, and starts its local lease. It closes gs.usable once the
// session may be used.
func (g *Group) confirmLocked(gs *groupSession) {
	if gs == nil || gs.openedInGroup || gs.state == sessionEnded {
		return
	}
	// An inherited session must wait until a renewal sent by this incarnation is acknowledged, and until it is known
	// which other groups have the session.
	if gs.awaitingTakeover && (g.renewals.lastAckedSendTime == 0 || slices.ContainsFunc(g.manager.groups, func(x *Group) bool { return !x.previousSessionsLoaded })) {
		return
	}
	gs.openedInGroup, gs.state = true, sessionOpen
	g.manager.extendLeaseLocked(gs)
	g.manager.maybeExpireLocked(gs.Session) // now, so that a request of the same entry does not count as queued
	// An inherited session already holds locks, so it must not be used until each of its groups has renewed it.
	if !proc.IsClosed(gs.usable) &&
		(!gs.awaitingTakeover || !slices.ContainsFunc(gs.groupSessions, func(x *groupSession) bool { return x != nil && !x.openedInGroup })) {
		close(gs.usable)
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
func (g *Group) rejectLocked(req *lockRequest, name string, cause lockfsm.Cause, src effectDetails) {
	if req == nil {
		return
	}
	if !req.awaitingResult() {
		req.markDoneLocked()
		return
	}
	req.session.statsLocked().recordRefusal(refusalOf(cause))
	switch cause {
	case lockfsm.CauseHeld:
		req.rejectLocked(src.heldError(req, name))
	case lockfsm.CauseModeConflict, lockfsm.CauseLimitMismatch:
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
