package session

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A clean stop is Session.Close, or the Shutdown or Detach of a node. It ends every hold in this process at once. But the
// cluster keeps the lock of a hold that is in use, until its holder has finished. The argument is in
// docs/design/sessions.md, "A clean stop".

// isInUseLocked reports whether the hold has a context that its holder has not canceled, as during the function of Do.
func (lr *lockRequest) isInUseLocked() bool {
	if e := lr.notifier; e != nil && len(e.contexts) > 0 && !e.holderStops {
		return true
	}
	set := lr.parentSetLocked()
	return set != nil && set.isInUseLocked()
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

// exemptCaller keeps a clean stop from waiting for its own caller. It covers the holds whose contexts ctx derives from, if
// the call stops their sessions.
func exemptCaller(ctx context.Context, stops func(*Session) bool) {
	for outer := range holdctx.Holds(ctx) {
		if h, ok := outer.(*Hold); ok && stops(h.Session()) {
			m := h.session.manager
			m.Mu.Lock()
			h.ensureNotifier().holderStops = true
			h.endUseIfIdleLocked()
			m.Mu.Unlock()
		}
	}
}

// minTimeForWork lets a function that obeys its context return, even if Shutdown gets a context that has ended. It is a
// small part of the second that such a Shutdown may take.
const minTimeForWork = 200 * time.Millisecond

// A timeForWork limits how long a clean stop waits for the holds in use.
type timeForWork struct {
	ctx context.Context // the wait ends with it
	// earliestEnd may prolong the wait. It is set by the first wait, so that it counts from the cancellation of the work.
	earliestEnd func() time.Time
}

// newTimeForWork gives the work half of the time until the caller's deadline, since the stop needs the rest. Without a
// deadline, the work gets ttl.
func (m *Manager) newTimeForWork(ctx context.Context, ttl time.Duration) (*timeForWork, context.CancelFunc) {
	limit := ttl
	if deadline, ok := proc.CallerDeadline(ctx); ok {
		limit = time.Until(deadline) / 2
	}
	ctx, cancel := m.Clock.WithTimeout(ctx, limit)
	return &timeForWork{ctx, sync.OnceValue(func() time.Time { return m.Clock.Now().Add(minTimeForWork) })}, cancel
}

// BeginStop must precede the Shutdown or Detach of the manager's node, and gets the context of that call. It sets one
// time limit for the work in both tiers. The caller must call end after the stop.
func (m *Manager) BeginStop(ctx context.Context) (end func()) {
	exemptCaller(ctx, m.isOfNode)
	limit, cancel := m.newTimeForWork(ctx, m.SessionTTL)
	m.timeForWork.Store(limit)
	return cancel
}

// WorkDeadline returns a channel that is closed when the time that BeginStop has set is over. It is for the hooks of
// BeforeShutdown.
func (m *Manager) WorkDeadline() <-chan struct{} { return m.timeForWork.Load().ctx.Done() }

// isOfNode reports whether s belongs to the node of this manager of the strict tier.
func (m *Manager) isOfNode(s *Session) bool { return s.manager.strictManager() == m }

// strictManager returns the manager of the node's strict tier, which may be m itself.
func (m *Manager) strictManager() *Manager { return cmp.Or(m.strict, m) }

// awaitWorkAtStop is awaitWork within the time that BeginStop has set. A node that takes no locks for the program stops
// without BeginStop, and has nothing to wait for.
func (s *Session) awaitWorkAtStop(ctx context.Context) error {
	if limit := s.manager.strictManager().timeForWork.Load(); limit != nil {
		return s.awaitWork(ctx, limit)
	}
	return nil
}

// awaitWork waits until no hold of a closed session is in use. It returns an error if the time runs out, or ctx ends.
func (s *Session) awaitWork(ctx context.Context, limit *timeForWork) error {
	m := s.manager
	m.Mu.Lock()
	d := s.deferredEnd
	m.Mu.Unlock()
	if d == nil {
		return nil
	}
	earliestEnd := limit.earliestEnd()
	select {
	case <-d.over:
	case <-ctx.Done():
	case <-limit.ctx.Done():
		m.Sleep(max(m.Clock.Until(earliestEnd), 0), d.over, ctx.Done())
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if s.deferredEnd == nil {
		return nil
	}
	var first string
	for req := range d.kept {
		first = min(cmp.Or(first, req.name), req.name)
	}
	m.Log.Warn("work still runs under a lock, which is left to expire", "lock", first, "locks", len(d.kept))
	err := fmt.Errorf("quorumlock: lock %q is left to expire, because its holder has neither returned nor released it", first)
	return errs.WithContext(err, cmp.Or(limit.ctx.Err(), ctx.Err()))
}
