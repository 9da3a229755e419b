package session

import (
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// ApplySnapshot reconciles the pending requests with a client snapshot, the part of the replica's state that concerns
// this client, and retransmits the requests that were not applied. It is called at the start of each link (connection
// to a replica). The snapshot is empty if the replica's state matches the client's Digest.
//
// The new replica may lag behind the previous one, and so report some results a second time. That is harmless: the
// numbers of requests, calls and sessions are never reused, so a repeated result cannot be mistaken for a newer one.
func (m *RemoteManager) ApplySnapshot(group int, snapshot []byte) error {
	g := m.remoteGroups[group]
	g.manager.Mu.Lock()
	// g.rejections lists the commands that the previous replica removed from their batches before it proposed them. It
	// had rejected them, or was still checking their authorization. Its decisions will never arrive now, so forget the
	// list. If the rest of a command's batch has been applied, handleDroppedLocked enqueues the command again.
	previous := g.rejections
	g.rejections = nil
	for id := range previous {
		if batch := g.batchOf(id); batch != 0 && g.proposer.inFlight[batch] == nil {
			g.handleDroppedLocked(id)
		}
	}
	g.manager.Mu.Unlock()
	if len(snapshot) > 0 {
		if err := g.Machine.InstallClientSnapshot(snapshot); err != nil {
			return err
		}
	}
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	g.resendLocked()
	g.maybeStartSenderLocked()
	proc.Signal(g.manager.renewWake)
	return nil
}

// reconcileClientSnapshot is the client's version of ReconcileLocked, for a snapshot received from a replica. The
// caller must hold the state machine's lock.
func (g *remoteGroup) reconcileClientSnapshot() {
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	g.RecordApplyTimeLocked() // for the statistics
	state := g.Machine.ViewLocked()
	if p := state.Registry().Process(g.manager.self.Replica, g.manager.self.Epoch); p != nil {
		g.reconcileProcessLocked(p)
		g.inheritSessionsLocked(state, p)
		g.reconcileRequestsLocked(state, p)
		g.resolveUncertainCallsLocked(state, p.Batch)
		g.reconcileCallsLocked(state, p)
	}
}

// resolveUncertainCallsLocked handles the pending calls (commands that expect a reply) in applied batches. A replica
// may have dropped such a call from its batch, and the rejection may have been lost with the previous link. The state
// shows which job ticks (scheduled runs) this client has claimed, so a ClaimTick is repeated unless it has succeeded. A
// RequestYield, which asks a lock's holder to release it, is always repeated. Both repeats are harmless. Other calls
// are not repeated, since that could undo later changes by other processes.
func (g *remoteGroup) resolveUncertainCallsLocked(state lockfsm.View, applied uint64) {
	for _, pc := range g.calls.pending {
		if pc.batch == 0 || pc.batch > applied {
			continue
		}
		switch pc.command.Op {
		case wire.ClaimTick, wire.RequestYield:
			// For a ClaimTick, Outcome returns lockfsm.NoCause if the state shows that this client has claimed the tick.
			if pc.command.Op == wire.RequestYield || state.Outcome(g.manager.self, pc.command) != lockfsm.NoCause {
				pc.batch = 0
				g.proposer.enqueueCall(pc.command)
			}
		case wire.Resize, wire.ForgetJob:
			g.calls.fail(pc, errOutcomeUnknown)
		}
	}
}

// Digest returns a digest of the client's view of its own state in the group. If the next replica that it connects to
// computes the same digest, reconcileClientSnapshot would have nothing to do. The zero Digest, which matches no
// replica's, means that some results are still unknown.
func (g *Group) Digest() (digest lockfsm.Digest) {
	level := g.FeatureLevel()
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	applied := g.proposer.lastBatch
	for number := range g.proposer.inFlight {
		applied = min(applied, number-1)
	}
	for _, pc := range g.calls.pending {
		if pc.batch != 0 && pc.batch <= applied {
			return digest
		}
	}
	if !proc.IsClosed(g.registered) {
		return digest
	}
	digest = lockfsm.NewDigest(level, g.manager.self, applied)
	for _, gs := range g.sessions {
		switch {
		case gs.openedInGroup:
			digest.Session(gs.id.Seq)
		case gs.batch != 0 && gs.batch <= applied:
			return lockfsm.Digest{}
		}
		for req := range gs.requests.all() {
			switch {
			case req.batch == 0 || req.batch > applied:
			case req.state() == requestSent:
				return lockfsm.Digest{}
			default:
				req.addToDigestLocked(&digest)
			}
		}
	}
	return digest
}

// addToDigestLocked adds one claim, the replicated state's record of a request, for each of the request's names.
func (lr *lockRequest) addToDigestLocked(digest *lockfsm.Digest) {
	d := lr.details.Load()
	if d == nil {
		digest.Claim(lr.session.id.Seq, lr.seq, queue.Exclusive, lr.token)
		return
	}
	for _, token := range d.tokens {
		// Use the latest token. If the request has only one name, this process may cache the lock and grant it again
		// locally, which raises the token.
		if len(d.tokens) == 1 {
			token = lr.token
		}
		digest.Claim(lr.session.id.Seq, lr.seq, d.Mode, token)
	}
}
