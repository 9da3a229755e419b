package session

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// errClientForgotten ends the sessions of an incarnation that the cluster has forgotten.
//
// An incarnation is one life of a client, as the cluster sees it. A new one begins in two cases. If the cluster has
// forgotten the client, the client registers again and starts with nothing (BeginIncarnation). If a resumable client
// restarts, its new process inherits the sessions and holds of the previous one (inheritSessionsLocked, TakeOver).
var errClientForgotten = fmt.Errorf("%w: the cluster has forgotten this client", errs.ErrSessionExpired)

// BeginIncarnation starts a new incarnation with the ID that the cluster assigned. The cluster has forgotten the
// previous incarnation: it has none of its state and applies none of its commands. For lastBatch, see
// InitSequencesLocked.
func (m *RemoteManager) BeginIncarnation(client sessions.ID, lastBatch uint64) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, s := range m.sessions {
		m.endSessionLocked(s, errClientForgotten)
		s.forEachGroupLocked(func(gs *groupSession) { m.removeGroupSessionLocked(gs, errClientForgotten) })
	}
	for _, g := range m.groups {
		g.calls.repeatOrFailAll() // a call is repeated unless its hold has ended or a repeat could undo later changes
		p := &g.proposer
		for number := range p.inFlight {
			p.ack(number)
		}
		p.spareBatch = nil // a sender may still be using it
		// Empty the three queues of unsent commands: urgent ones such as releases, calls (other commands that expect a
		// reply) and acquires. Reset their counts of canceled commands, and restart the batch numbers.
		p.urgent, p.calls, p.acquires, p.withdrawnCalls, p.withdrawnAcquires, p.lastBatch = nil, nil, nil, 0, 0, 0
		p.urgentApplied, p.urgentBatched = p.urgentEnqueued, p.urgentEnqueued
		p.progress.Notify()
	}
	m.self = client
	m.InitSequencesLocked(lastBatch)
}

// ExpireAll ends every open session and fails every call, because the client has left its cluster.
func (m *RemoteManager) ExpireAll() {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, s := range m.sessions {
		if s.state == sessionOpen || s.countRequestsLocked() > 0 { // an acquire may share the batch that opens its session
			m.endSessionLocked(s, errClientForgotten)
		}
	}
	m.guarantees.recordAbandonedLocked()
	for _, g := range m.groups {
		g.calls.failAll()
	}
}

// InitSequencesLocked sets the starting session, request, batch, call and renewal numbers of a resumable client. Each
// of its incarnations has its own range of numbers, whose size is sessions.Numbers. Batch numbers continue after
// lastBatch, which also selects the range. lastBatch is 0 for a client that is not resumable. The caller must hold
// m.Mu.
func (m *RemoteManager) InitSequencesLocked(lastBatch uint64) {
	if lastBatch == 0 {
		return
	}
	start := lastBatch - lastBatch%sessions.Numbers
	m.lastSession, m.lastRequestSeq = start, start
	for _, g := range m.groups {
		g.proposer.lastBatch, g.calls.lastNumber = lastBatch, start
		// Real renewals must be numbered above start+1. When a client resumes, the cluster sets its last renewal number
		// to start or start+1, as a flag: start+1 means that the previous incarnation may still be using the locks.
		g.renewals.last, g.renewals.acked, g.renewals.sent = start+1, 0, nil
		g.renewals.updateDue()
	}
}

// inheritSessionsLocked adopts the sessions and holds of the previous incarnation, as if this client had sent the
// requests and not yet seen the grants. The caller must hold Manager.Mu.
func (g *remoteGroup) inheritSessionsLocked(state lockfsm.View, p *sessions.Process) {
	m := g.remoteManager
	if !m.resumable || g.previousSessionsLoaded {
		return
	}
	g.previousSessionsLoaded = true
	for stored := range p.Sessions() {
		s := m.sessions[stored.ID.Seq]
		if s == nil {
			// The Remote option means that the session holds its locks on behalf of yet another process. The log does
			// not record it, so assume that it was set. That is the safe choice: the LockDelay of the locks then
			// applies even if the session is closed.
			s = m.newSessionLocked(stored.ID.Seq, SessionOptions{TTL: stored.TTL, Owner: stored.Owner, MaxWaits: unlimitedWaitsOption, Remote: true})
			s.awaitingTakeover = true
		}
		gs := s.addGroupSessionLocked(g.Group)
		gs.batch = p.Batch
		state.Claims(stored.ID, func(claim *queue.Claim, name string) {
			name = strings.Clone(name)
			if req := gs.requests.get(claim.Seq); req != nil { // another name of the same request; names arrive sorted
				d := req.details.Load()
				r := AcquireArgs{Name: req.name, Names: append(d.names, name), Options: d.AcquireOptions}
				req.details.Store(newHoldDetails(r))
				return
			}
			h := &Hold{lockRequest{session: gs, name: name, seq: claim.Seq, batch: p.Batch, wake: m.newWakeChan(), quotaRule: m.quotas.RuleOf(name, nil /* no other names */)}}
			if !claim.Plain() { // it has options, or is not exclusive
				h.details.Store(newHoldDetails(AcquireArgs{Name: name, Options: inheritedOptions(claim)}))
			}
			h.setState(requestSent)
			gs.requests.add(&h.lockRequest)
			if claim.Terms != nil && claim.Terms.MaxHold > 0 { // Terms holds the timing options
				m.inheritedTimedHolds = append(m.inheritedTimedHolds, h) // TakeOver releases it, since its remaining time is unknown
				return
			}
			m.inheritedHolds = append(m.inheritedHolds, h)
		})
		for req := range gs.requests.all() {
			m.quotas.Charge(req.quotaRequest(), false /* waiting */)
		}
	}
}

// inheritedOptions returns the options of an inherited claim (lock request) that still matter after the grant.
func inheritedOptions(claim *queue.Claim) AcquireOptions {
	o := OptionsOf(nil /* defaults */)
	o.Mode, o.Permits = claim.Mode, int(claim.Permits)
	if claim.Queue() != nil {
		o.Limit = int(claim.Queue().Limit())
	}
	if claim.Terms != nil {
		o.MinHold, o.Delay = claim.Terms.MinHold, claim.Terms.Delay
	}
	return o
}

// TakeOver waits until the previous incarnation can no longer use the locks that this client has inherited. mayBeInUse
// is false if that incarnation has given them up.
//
// Otherwise the previous incarnation may use the locks until its local lease ends, 0.7 TTL after it sent its last
// applied renewal. It sent that renewal before this incarnation started. So it is enough to wait from now for the
// slightly longer lease that the leader enforces, 0.8 TTL (sessions.Lease). Until then this client must not free any
// lock. See docs/design/clients.md.
func (m *RemoteManager) TakeOver(ctx context.Context, mayBeInUse bool) error {
	if err := m.Ready(ctx); err != nil {
		return err
	}
	m.Mu.Lock()
	var resumed []*Session
	wait := time.Duration(0)
	for _, s := range m.sessions {
		resumed = append(resumed, s)
		if mayBeInUse && s.countRequestsLocked() > 0 {
			wait = max(wait, sessions.Lease(s.ttl))
		}
	}
	m.Mu.Unlock()
	if wait > 0 {
		m.Log.Info("waiting until the former process with this identity cannot rely on its locks", "at_most", wait)
	}
	for until := m.LeaseClock() + wait; m.LeaseClock() < until && ctx.Err() == nil; {
		if !m.Sleep(until-m.LeaseClock(), ctx.Done()) {
			return m.Err()
		}
	}
	for _, s := range resumed {
		select {
		case <-s.usable:
		case <-s.done:
		case <-m.Ctx.Done():
			return m.Err()
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil {
		cause := errors.New("quorumlock: a former process with this identity may still rely on its locks")
		if wait > 0 {
			cause = fmt.Errorf("%w for %v: give ctx more time, as each attempt waits anew", cause, wait)
		}
		return errs.WithContext(cause, ctx.Err())
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, s := range resumed {
		s.awaitingTakeover = false
		m.maybeExpireLocked(s)
		switch {
		case s.state == sessionEnded:
			m.proposeEndLocked(s, s.cause)
		case s.countRequestsLocked() == 0:
			m.endSessionLocked(s, errs.ErrSessionClosed)
		}
	}
	for _, h := range m.inheritedTimedHolds {
		_ = h.releaseLocked()
	}
	m.inheritedHolds = slices.DeleteFunc(m.inheritedHolds, func(h *Hold) bool { return h.recordedEndErr() != nil })
	return nil
}

// Resumed returns the holds that TakeOver has taken over.
func (m *RemoteManager) Resumed() []*Hold { return slices.Clone(m.inheritedHolds) }

// Detach ends all sessions locally without closing them in the cluster, so that the next incarnation can resume them.
// Waiting requests are canceled. It returns an error if a hold stays in use, which the next incarnation must then wait out.
func (m *RemoteManager) Detach(ctx context.Context) error {
	m.shutdownHooks.run(ctx, nil)
	m.Mu.Lock()
	for _, s := range m.sessions {
		if s.state == sessionEnded {
			continue
		}
		s.forEachGroupLocked(func(gs *groupSession) {
			for req := range gs.requests.all() {
				if req.awaitingResult() {
					req.enqueueOpLocked(wire.Cancel)
				}
			}
		})
		// The next incarnation will take the session over, so the session must not be closed in the cluster.
		s.awaitingTakeover = true
	}
	m.stopSessionsLocked(errs.ErrClosed, func(*Session) bool { return true })
	stopped := slices.Collect(maps.Values(m.sessions))
	m.Mu.Unlock()
	for _, s := range stopped {
		if err := s.awaitWorkAtStop(ctx); err != nil {
			return err
		}
	}
	m.Mu.Lock()
	for _, g := range m.groups {
		g.proposer.raiseFlushTarget()
	}
	m.Mu.Unlock()
	return m.Flush(ctx) // earlier releases must still take effect
}
