package session

import (
	"cmp"
	"context"
	"slices"

	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A clean stop is Session.Close, or the Shutdown or Detach of a node. It ends every hold in this process at once. But the
// cluster keeps the lock of a hold that is in use, until its holder has finished. The argument is in
// docs/design/sessions.md, "A clean stop". This file says which holds are in use, and time_for_work.go limits the wait for them.

// isInUseLocked reports whether the hold has a context that its holder has not canceled, as during the function of Do.
func (lr *lockRequest) isInUseLocked() bool {
	if e := lr.notifier; e != nil && len(e.contexts) > 0 && !e.holderStops {
		return true
	}
	set := lr.parentSetLocked()
	return set != nil && set.isInUseLocked()
}

// LocksInUse returns the sorted names of the locks that this manager's sessions hold and still use.
func (m *Manager) LocksInUse() (names []string) {
	m.Mu.Lock()
	for _, g := range m.groups {
		for _, gs := range g.sessions {
			for req := range gs.requests.all() {
				if req.isInUseLocked() {
					names = append(names, req.name)
				}
			}
		}
	}
	m.Mu.Unlock()
	slices.Sort(names)
	return slices.Compact(names)
}

// endUseIfIdleLocked lets a clean stop go on once the hold is no longer in use.
func (lr *lockRequest) endUseIfIdleLocked() {
	if lr.session.isClosed && !lr.isInUseLocked() {
		lr.endUseLocked()
	}
}

// closeSessionLocked ends a session for a clean stop. The session may have ended already.
func (m *Manager) closeSessionLocked(s *Session, cause error) {
	s.isClosed = true
	if s.state != sessionEnded {
		m.endSessionLocked(s, cause)
	} else if d := s.deferredEnd; d != nil {
		for req := range d.kept {
			req.endUseIfIdleLocked()
		}
	}
}

// keepHoldsInUseLocked defers the end of a closed session if any of its holds is in use. It then gives up the session's
// other requests one by one.
func (s *Session) keepHoldsInUseLocked() {
	forEachRequest := func(state requestState, f func(*lockRequest)) {
		s.forEachGroupLocked(func(gs *groupSession) {
			for req := range gs.requests.all() {
				if req.state() == state {
					f(req)
				}
			}
		})
	}
	forEachRequest(requestLost, func(req *lockRequest) {
		if req.isInUseLocked() {
			req.keepLocked()
		}
	})
	if s.deferredEnd == nil {
		return
	}
	// The waits go first, or a release could grant its lock to one of them.
	forEachRequest(requestAbandoned, func(req *lockRequest) { req.enqueueOpLocked(wire.Cancel) })
	forEachRequest(requestLost, func(req *lockRequest) {
		if !req.isKeptLocked() {
			req.releaseEarlyLocked()
		}
	})
}

// recordLateLossLocked is called when a session that has ended already is ended again with cause. If the cluster loses a
// session whose clean stop still waits, a new cluster must apply the lock delays of the holds in use.
func (s *Session) recordLateLossLocked(cause error) {
	if s.deferredEnd == nil || !isCleanEnd(s.cause) || isCleanEnd(cause) {
		return
	}
	for req := range s.deferredEnd.kept {
		s.manager.guarantees.recordLossLocked(req, cause)
	}
}

// exemptCaller keeps a clean stop from waiting for its own caller. It covers the holds that ctx ends with, if the call
// stops their sessions. A detached context is no sign of the holder itself, which may go on in another goroutine.
func exemptCaller(ctx context.Context, stops func(*Session) bool) {
	for outer := range holdctx.Holds(ctx) {
		if h, ok := outer.(*Hold); ok && stops(h.Session()) && holdctx.EndsWith(ctx, h) {
			m := h.session.manager
			m.Mu.Lock()
			h.ensureNotifier().holderStops = true
			h.endUseIfIdleLocked()
			m.Mu.Unlock()
		}
	}
}

// ExemptCaller keeps the stop of the manager's node from waiting for the holds that ctx ends with.
func (m *Manager) ExemptCaller(ctx context.Context) { exemptCaller(ctx, m.isOfNode) }

// isOfNode reports whether s belongs to the node of this manager of the strict tier.
func (m *Manager) isOfNode(s *Session) bool { return s.manager.strictManager() == m }

// strictManager returns the manager of the node's strict tier, which may be m itself.
func (m *Manager) strictManager() *Manager { return cmp.Or(m.strict, m) }
