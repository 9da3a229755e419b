package session

import (
	"encoding/json"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// resendSoonLocked schedules a retransmission after a batch has arrived out of order. The missing batch is usually
// still in flight, and batchAckedLocked then retransmits sooner. The caller must hold Manager.Mu.
func (g *remoteGroup) resendSoonLocked() {
	if g.resending {
		return
	}
	g.resending = true
	g.manager.Clock.AfterFunc(backoff.DefaultMax/4, func() {
		g.manager.Mu.Lock()
		defer g.manager.Mu.Unlock()
		g.resending = false
		if last := g.proposer.inFlight[g.proposer.lastBatch]; last != nil && last.skipped {
			g.resendLocked()
		}
	})
}

// ApplyNotices applies notices in log order, and then sends the next batch if there is one. A notice is a replica's
// report of an effect (a result of a log entry) that concerns this client. The slice must contain either all effects of
// an entry or none.
func (m *RemoteManager) ApplyNotices(group int, notices []wire.Notice) {
	m.remoteGroups[group].applyNotices(notices, func() {})
}

// applyNotices implements ApplyNotices. It calls afterLocked last, with Manager.Mu still held.
func (g *remoteGroup) applyNotices(notices []wire.Notice, afterLocked func()) {
	var unsent wire.Entry
	g.Machine.Update(func() { // changes nothing, but takes the state machine's mutex, which the handlers require
		m := g.manager
		m.Mu.Lock()
		defer m.Mu.Unlock()
		m.stats.recordEntry()
		applied := make([]*batch, 0, limits.MaxInflightBatches)
		for i := range notices {
			e := protocol.EffectOf(&notices[i])
			if e.Session.Replica != m.self.Replica || e.Session.Epoch != m.self.Epoch {
				continue
			}
			// In a BatchApplied effect, N is the batch number. A Cause other than lockfsm.NoCause means that the batch was skipped.
			if b := g.proposer.inFlight[e.N]; b != nil && e.Kind == lockfsm.BatchApplied && e.Cause == lockfsm.NoCause {
				applied = append(applied, b)
				m.Load.observeBatch(b, &notices[i])
			}
			if e.Kind == lockfsm.Renewed && m.Load.isClient() {
				m.Load.recordReplicaLoad(protocol.ReplicaLoadOf(&notices[i]))
			}
			g.applyNoticeLocked(&e, (*noticeDetails)(&notices[i]))
		}
		for _, b := range applied { // all results of b have arrived, so a command without one was dropped
			g.handleDroppedCommandsLocked(b)
		}
		unsent = g.prepareSendLocked() // the next batch, which this goroutine sends after unlocking; may be empty
		afterLocked()
	})
	g.sendInline(&unsent)
}

func (g *remoteGroup) applyNoticeLocked(e *lockfsm.Effect, n *noticeDetails) {
	switch {
	case e.Kind == lockfsm.BatchApplied && e.Cause == lockfsm.CauseUnknownProcess: // the client registers anew on its next connection
	case e.Kind == lockfsm.BatchApplied && e.Cause == lockfsm.CauseGap:
		if b := g.proposer.inFlight[e.N]; b != nil {
			b.skipped = true
			g.resendSoonLocked()
		}
	default:
		g.handleOwnEffectLocked(e, n)
	}
	if e.Kind == lockfsm.Queued {
		if req := g.requestLocked(e); req != nil {
			// If the caller stops waiting, its error must name the lock's holders. Store them in the notifier, the
			// lazily allocated struct for a request's Done channel and errors.
			req.ensureNotifier().blocker = n.decodeHolders()
		}
	}
}

// handleDroppedCommandsLocked handles the commands that a replica removed from an applied batch. They had no effect,
// and a retransmission cannot change that, since each batch is applied only once. The caller must hold Manager.Mu.
func (g *remoteGroup) handleDroppedCommandsLocked(b *batch) {
	for i := range b.commands {
		switch c := &b.commands[i]; {
		case c.Op == wire.Acquire, c.Op == wire.AcquireWithOptions, c.Op == wire.AcquireCached: // the three forms of a lock request
			if id := (protocol.RequestID{Group: g.Index, Session: c.Session, RequestSeq: c.RequestSeq}); len(g.rejections) > 0 || g.sentRequest(id) != nil {
				g.handleDroppedLocked(id)
			}
		case c.Extras != nil && c.Extras.CallID != 0: // a call: any other command that expects a reply
			g.handleDroppedLocked(protocol.RequestID{Group: g.Index, Call: c.Extras.CallID})
		}
	}
}

// handleDroppedLocked fails a dropped request or call with the replica's rejection. If there is no rejection, it
// enqueues the command again. The caller must hold Manager.Mu.
func (g *remoteGroup) handleDroppedLocked(id protocol.RequestID) {
	rej, cause := g.rejections[id], error(nil)
	if rej != nil {
		cause = rej.Err()
	}
	switch req, pc := g.sentRequest(id), g.calls.pending[id.Call]; {
	case req == nil && pc == nil:
	case rej != nil && rej.Pending: // the replica is still checking the authorization, and its decision will follow
		return
	case req != nil && cause != nil:
		g.manager.stats.recordRefusal(rej.Kind())
		req.rejectLocked(cause)
	case req != nil:
		req.enqueueLocked()
	case cause != nil:
		g.calls.fail(pc, cause)
	default:
		pc.batch = 0
		g.proposer.enqueueCall(pc.command)
	}
	delete(g.rejections, id)
}

// sentRequest returns the lock request with the given ID if it was sent and has no result yet, or nil. The caller must
// hold Manager.Mu.
func (g *remoteGroup) sentRequest(id protocol.RequestID) *lockRequest {
	if gs := g.sessions[id.Session]; gs != nil {
		if req := gs.requests.get(id.RequestSeq); req != nil && req.state() == requestSent {
			return req
		}
	}
	return nil
}

// batchOf returns the number of the batch that carries a request or call that has no result yet, or 0. The caller must
// hold Manager.Mu.
func (g *remoteGroup) batchOf(id protocol.RequestID) uint64 {
	if req := g.sentRequest(id); req != nil {
		return req.batch
	} else if pc := g.calls.pending[id.Call]; pc != nil {
		return pc.batch
	}
	return 0
}

// ApplyRejection records that a replica has rejected a request, or has withheld it while it checks the authorization.
// The rejection takes effect only once the request's batch is applied, since another replica may have accepted the
// request.
func (m *RemoteManager) ApplyRejection(rej *protocol.RequestRejection) {
	g := m.remoteGroups[rej.Group]
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	batch := g.batchOf(rej.RequestID)
	if batch == 0 {
		return
	}
	if g.rejections == nil {
		g.rejections = make(map[protocol.RequestID]*protocol.RequestRejection)
	}
	g.rejections[rej.RequestID] = rej
	if g.proposer.inFlight[batch] == nil {
		g.handleDroppedLocked(rej.RequestID)
	}
}

// A noticeDetails reads the details of an effect, such as the lock's holders, from the notice that reported it.
type noticeDetails wire.Notice

// decodeHolders decodes what the replica has reported about the lock's holders.
func (n *noticeDetails) decodeHolders() *locktype.HeldError {
	e := new(locktype.HeldError)
	if json.Unmarshal([]byte(n.Detail), e) != nil {
		e.Name = strings.Clone(n.Name)
	}
	return e
}

func (n *noticeDetails) heldError(*lockRequest, string) error { return n.decodeHolders() }

func (n *noticeDetails) lockMode(string) (mode queue.Mode, limit int, ok bool) {
	held := n.decodeHolders()
	return held.Mode, held.Limit, true
}

func (n *noticeDetails) permits(*lockRequest) []int { return machine.PermitIndexes(n.PermitIndexes) }
