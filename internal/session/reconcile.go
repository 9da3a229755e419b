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

// ReconcileLocked brings this process's sessions, lock requests and calls up to date from the state machine, after a
// snapshot has replaced log entries whose effects (results) the process never saw. The caller must hold the state
// machine's lock and Env.Mu.
func (g *Group) ReconcileLocked() {
	state := g.Machine.ViewLocked()
	if p := state.Registry().Process(g.manager.self.Replica, g.manager.self.Epoch); p != nil {
		g.reconcileProcessLocked(p)
		g.reconcileRequestsLocked(state, p)
		g.reconcileCallsLocked(state, p)
	} else if proc.IsClosed(g.booted) { // before the boot, the process is expected to be missing
		g.manager.FailLocked(errReplaced(g.manager.self))
	}
}

// reconcileProcessLocked records that this incarnation (run of the process) has booted, and its last renewal. It must
// run before any session is confirmed as open, since the session's lease counts from that renewal.
func (g *Group) reconcileProcessLocked(p *sessions.Process) {
	g.markBootedLocked()
	g.manager.policy.snapshotRenewalLocked(g, p.Renewal)
}

// reconcileRequestsLocked reconciles the sessions and their lock requests.
func (g *Group) reconcileRequestsLocked(state lockfsm.View, p *sessions.Process) {
	g.reconcileSessionsLocked(state, p)
	for _, gs := range g.sessions {
		for _, req := range slices.SortedFunc(gs.requests.all(), compareSeq) {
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
	for number := range g.proposer.sent {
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
// or queued. If not, there are three cases. A granted request has exceeded MaxHold or was revoked by an unknown party.
// An abandoned request is done. Any other request is retried, since the reason for its rejection is lost.
func (g *Group) reconcileRequestLocked(state lockfsm.View, req *lockRequest) {
	stored := state.Claim(req.session.id, req.name, req.seq)
	if stored == nil {
		req = req.uncacheLocked()
	}
	switch {
	case stored == nil && req.wasGranted():
		if req.maxHoldExpired() {
			req.loseLocked(errs.ErrMaxHold)
		}
		req.terminateLocked(&locktype.RevokedError{Audit: locktype.Audit{By: "unknown", Reason: "this replica fell behind and did not see it"}})
		req.finishLocked()
	case stored == nil && req.state() == requestAbandoned:
		req.finishLocked()
	case stored == nil:
		req.enqueueLocked()
	case stored.Holds():
		for _, p := range stored.Parts() {
			name := req.name // a claim (stored request) in compact form has no queue to take the name from
			if p.Queue() != nil {
				name = p.Queue().Name
			}
			req.grantLocked(name, p.Token, stored.Is(queue.Lingers), stateSource{g.Machine})
		}
		if stored.Mode != queue.Exclusive {
			req.ensureDetailsLocked().Mode = stored.Mode // it may have been downgraded
		}
		if stored.Is(queue.Lingers) && stored.Queue().Waiting() > 0 {
			// This process caches the lock between holds (Linger), and may have missed the request to give it up.
			req.writeBackLocked()
		}
	default:
		req.markQueuedLocked()
	}
}
