package lockfsm

import (
	"math"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// The lock service serves clients in other languages, which do not run this library. A process that does run it
// proposes its commands in consecutively numbered batches, which requires a single sender. A lock-service session has
// no single sender: any replica may act for it, and several replicas may do so at once. The session's commands
// therefore travel in the batches of those replicas. Unless the caller chooses the numbers of its claims (lock
// requests), the session has at most one claim per name. A caller that does not know the outcome of a call retries it
// and finds its existing hold or queue position. See docs/design/clients.md.

// isServiceClient reports whether id belongs to a live lock-service client.
func (f *FSM) isServiceClient(id sessions.ID) bool {
	return wire.IsServiceSession(id) && f.isLiveClient(id)
}

// openServiceSession registers a lock-service caller as a client and opens its only session. A reserved epoch marks
// such clients. The caller's unique key maps to a client number, which takes the place of a replica ID. With several
// Raft groups, the first group assigns that number.
func (f *FSM) openServiceSession(at int64, c *wire.Command) Cause {
	f.registerClient(c, wire.ServiceClientEpoch)
	id := sessions.ID{Replica: f.clientNumbers[c.Extras.Key], Epoch: wire.ServiceClientEpoch, Seq: 1}
	if f.registry.Process(id.Replica, id.Epoch) == nil {
		return CauseUnknownProcess
	}
	if f.registry.Session(id) == nil {
		f.openSession(id, at, c)
		if c.Op == wire.OpenNumberedServiceSession { // the caller chooses its claim numbers, and the window detects their reuse
			f.serviceState(id).usedNumbers = new(wire.ReplayWindow)
		}
	}
	return NoCause
}

// dispatchServiceCommand runs an operation for a lock-service session and renews the session. For a lock request it
// returns the claim number.
//
// At current feature levels (format versions) it only calls applyServiceCommand. The rest is the legacy path, for the
// levels at which callers could not choose their claim numbers.
func (f *FSM) dispatchServiceCommand(proposer uint64, at int64, c *wire.Command) (seq uint64, cause Cause) {
	if f.level >= LevelForNumberedRequests {
		return f.applyServiceCommand(proposer, at, c)
	}
	id := c.Extras.Target
	if !f.isServiceClient(id) || f.registry.Session(id) == nil {
		return 0, causeNoSession
	}
	f.renew(id.Replica, id.Epoch, f.registry.Process(id.Replica, id.Epoch).Renewal+1)
	claim := f.table.claimByName(id, c.Name)
	wrappedOp := wire.Op(c.Extras.Kind)
	inner := wire.Command{Op: wrappedOp, NameHash: Hash(c.Name)}
	switch inner.Op {
	case wire.Close:
		f.endSessions([]*sessions.Session{f.registry.Close(id)}, CauseClosed, noAuditNote, at)
	case wire.Renew:
		if claim != nil && claim.Seq == c.RequestSeq {
			f.restartWaitTimeout(claim)
		}
	case wire.AcquireWithOptions:
		if claim != nil {
			return f.legacyAttachRetry(claim, c)
		}
		return f.legacyAcquire(id, at, c)
	case wire.Release:
		if claim == nil || claim.Seq != c.RequestSeq {
			return 0, CauseNotFound
		}
		inner.RequestSeq = claim.Seq
		f.releaseOrCancel(id, at, &inner)
	case wire.Cancel:
		timedOut := c.Wait // a Cancel reuses this field; if it is unset, the caller disconnected
		if claim == nil || claim.Seq != c.RequestSeq || claim.Holds() && (timedOut || claim.Is(queue.Repeated)) {
			break // the claim is gone, or another call may have reported the grant to the caller
		}
		inner.RequestSeq = claim.Seq
		f.releaseOrCancel(id, at, &inner)
	}
	return 0, NoCause
}

// legacyAcquire creates a claim with the session's next number, and starts its wait timeout if it has to wait.
func (f *FSM) legacyAcquire(id sessions.ID, at int64, c *wire.Command) (seq uint64, cause Cause) {
	highestSeq := f.registry.Process(id.Replica, id.Epoch).Claimed
	acquire := toAcquireCommand(c, highestSeq+1)
	if cause = f.acquireWithOptions(id, at, &acquire); cause != NoCause {
		return 0, cause
	}
	f.restartWaitTimeout(f.table.claimByName(id, c.Name))
	return acquire.RequestSeq, NoCause
}

// toAcquireCommand converts a ForServiceSession command into the equivalent AcquireWithOptions command. It copies the
// permits requested, the total of the semaphore, the lock delay and the value. It keeps the limit on the lock's queue
// length (MaxWaiters), but sets none on the session's number of waits (MaxWaitsPerSession).
func toAcquireCommand(c *wire.Command, seq uint64) wire.Command {
	opts := c.Extras
	return wire.Command{Op: wire.AcquireWithOptions, RequestSeq: seq, Mode: c.Mode, Wait: c.Wait, MaxWaiters: c.MaxWaiters,
		Extras: &wire.Extras{Names: []string{c.Name}, MaxWaitsPerSession: math.MaxUint64, Permits: opts.Permits, Total: opts.Total, Delay: opts.Delay, Value: opts.Value}}
}

// legacyAttachRetry attaches a retried call to the claim of an earlier call, and returns the claim number. From then
// on, a disconnect of either call does not release the hold.
func (f *FSM) legacyAttachRetry(claim *queue.Claim, c *wire.Command) (seq uint64, cause Cause) {
	if claim.Mode != queue.Mode(c.Mode) || uint64(claim.Permits) != c.Extras.Permits {
		return 0, CauseModeConflict
	}
	f.markRepeated(claim, c.Name)
	f.restartWaitTimeout(claim)
	return claim.Seq, NoCause
}

// markRepeated records that more than one call has requested the claim.
func (f *FSM) markRepeated(claim *queue.Claim, name string) {
	if !claim.Is(queue.Repeated) {
		q := f.table.expandToQueue(f.table.seek(Hash(name), name))
		if claim.Queue() == nil { // the lock was stored in compact form, and claim is only a copy
			claim = q.Alone() // the queue's only claim
		}
		claim.State |= queue.Repeated
	}
}

// restartWaitTimeout restarts the timer that cancels a lock-service wait when no replica renews it any longer.
func (f *FSM) restartWaitTimeout(c *queue.Claim) {
	if c == nil || c.Holds() {
		return
	}
	id := TimerID{c.Session, c.Seq, WaitTimeout}
	f.stopTimer(id)
	f.startTimer(id, timer{claim: c, d: f.registry.Session(c.Session).TTL})
}

// claimByName returns the claim of a lock-service session on a name, or nil. The result is read-only.
func (t *table) claimByName(id sessions.ID, name string) *queue.Claim {
	return t.claimByNameUsing(id, name, t.indexForSearch)
}

// claimByNameUsing is claimByName with a caller-supplied index lookup, because concurrent readers must not build an
// index.
func (t *table) claimByNameUsing(id sessions.ID, name string, index func(*queue.Queue) *queueIndex) *queue.Claim {
	sessionIdx, pos := t.byID[id], t.seek(Hash(name), name)
	switch {
	case sessionIdx == 0 || pos.isFree():
		return nil
	case pos.queue == nil: // an uncontended lock, stored as a compact record
		x := &t.pages[pos.page].records[pos.recordSlot]
		if x.session != sessionIdx {
			return nil
		}
		c := t.claimOf(x)
		c.Token = x.token
		return &c
	}
	return findServiceClaim(pos.queue, &t.sessions[sessionIdx], index)
}

// ServiceClaim returns the claim of a lock-service session on a name, or nil.
func (v View) ServiceClaim(id sessions.ID, name string) *queue.Claim {
	return v.f.table.claimByNameUsing(id, name, v.f.table.existingSearchIndex)
}
