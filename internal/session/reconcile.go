package session

import (
	"cmp"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// ReconcileLocked brings this process's sessions, lock requests and calls (other commands that await a reply) up to
// date from the state machine, after a snapshot has replaced log entries whose effects (results) the process never saw.
// The caller must hold the state machine's lock and Manager.Mu.
func (g *Group) ReconcileLocked() {
	state := g.Machine.ViewLocked()
	if p := state.Registry().Process(g.manager.self.Replica, g.manager.self.Epoch); p != nil {
		g.reconcileProcessLocked(p)
		g.reconcileRequestsLocked(state, p)
		g.reconcileCallsLocked(state, p)
	} else if proc.IsClosed(g.registered) { // the process was registered and is missing now, so another has replaced it
		g.manager.FailLocked(errReplaced(g.manager.self))
	}
}

// reconcileProcessLocked records that this incarnation (run of the process) is registered, and its last renewal. It must
// run before any session is confirmed as open, since the session's lease counts from that renewal.
func (g *Group) reconcileProcessLocked(p *sessions.Process) {
	g.markRegisteredLocked()
	g.manager.leasePolicy.onSnapshotLocked(g, p.Renewal)
}

// reconcileRequestsLocked reconciles the sessions and their lock requests.
func (g *Group) reconcileRequestsLocked(state lockfsm.View, p *sessions.Process) {
	g.reconcileSessionsLocked(state, p)
	for _, gs := range g.sessions {
		for _, req := range slices.SortedFunc(gs.requests.all(), compareSeq) {
			// req.batch is 0 until the request is sent, and p.Batch is the last batch of this process that was applied.
			if req.batch != 0 && req.batch <= p.Batch {
				g.reconcileRequestLocked(state, req)
			}
		}
		g.manager.extendLeaseLocked(gs) // last, so that the lease of a lost hold is never extended, even briefly
	}
}

// reconcileCallsLocked completes the calls and acknowledges the batches that were applied.
func (g *Group) reconcileCallsLocked(state lockfsm.View, p *sessions.Process) {
	g.calls.completeApplied(p.Batch, func(c wire.Command) lockfsm.Cause { return state.Outcome(g.manager.self, c) })
	for number := range g.proposer.inFlight {
		if number <= p.Batch {
			g.proposer.ack(number)
		}
	}
}

// reconcileSessionsLocked confirms the sessions that are in the registry. A session that is missing although its Open
// command was applied has expired.
func (g *Group) reconcileSessionsLocked(state lockfsm.View, p *sessions.Process) {
	for _, gs := range g.sessions {
		switch applied := gs.batch != 0 && gs.batch <= p.Batch; {
		case state.Registry().Session(gs.id) != nil:
			g.confirmLocked(gs)
		case applied:
			g.manager.removeGroupSessionLocked(gs, errs.ErrSessionExpired)
		}
	}
}

func compareSeq(a, b *lockRequest) int { return cmp.Compare(a.seq, b.seq) }

// reconcileRequestLocked reconciles a lock request whose batch was applied. If the state has the request, it is granted
// or queued. If not, the outcome depends on the local state:
//
//   - If the request had been granted, it has exceeded MaxHold or was revoked by an unknown party.
//   - If its caller has given up (requestAbandoned), it is done.
//   - Otherwise it was rejected. The reason is lost, so the request is retried.
func (g *Group) reconcileRequestLocked(state lockfsm.View, req *lockRequest) {
	stored := state.Claim(req.session.id, req.name, req.seq) // the state's record of the request, or nil
	if stored == nil {
		// This process may have cached the lock: kept it after a release, to grant it again locally. Each local grant
		// has its own lockRequest. Remove the lock from the cache, and replace req with the request that stands for the
		// latest grant. If the lock is not cached, req stays the same.
		req = req.dropFromCacheLocked()
	}
	switch {
	case stored == nil && req.wasGranted():
		// The first cause wins: endLocallyLocked does nothing to a hold that is already lost.
		if req.maxHoldExpired() {
			req.markLostLocked(errs.ErrMaxHold)
		}
		req.endLocallyLocked(&locktype.RevokedError{Audit: locktype.Audit{By: "unknown", Reason: "this replica fell behind and missed the revocation"}})
		req.markDoneLocked() // removes the request
	case stored == nil && req.state() == requestAbandoned:
		req.markDoneLocked()
	case stored == nil:
		req.enqueueLocked()
	case stored.Holds():
		for _, part := range stored.Parts() { // one per lock name
			name := req.name // an uncontended lock may be stored without a queue, and so without its name
			if part.Queue() != nil {
				name = part.Queue().Name
			}
			req.grantLocked(name, part.Token, stored.Is(queue.Lingers), machineDetails{g.Machine})
		}
		if stored.Mode != queue.Exclusive {
			req.ensureDetailsLocked().Mode = stored.Mode // it may have been downgraded
		}
		if stored.Is(queue.Lingers) && stored.Queue().Waiting() > 0 {
			// This process caches the lock between holds (Linger), and may have missed the request to give it up.
			req.stopCachingLocked()
		}
	default:
		req.markQueuedLocked()
	}
}
