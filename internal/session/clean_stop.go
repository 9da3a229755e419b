package session

import (
	"cmp"
	"context"
	"errors"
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

// minTimeForWork lets a function that obeys its context return, even if Shutdown gets a context that has ended. It is a
// small part of the second that such a Shutdown may take.
const minTimeForWork = 200 * time.Millisecond

// A timeForWork limits how long a clean stop waits for the holds in use.
type timeForWork struct {
	ctx         context.Context // the wait ends with it
	earliestEnd time.Time       // but not before this time
}

// newTimeForWork gives the work half of the time until the caller's deadline, since the stop needs the rest. Without a
// deadline, the work gets ttl.
func (m *Manager) newTimeForWork(ctx context.Context, ttl time.Duration) (*timeForWork, context.CancelFunc) {
	limit := ttl
	if deadline, ok := proc.CallerDeadline(ctx); ok {
		limit = time.Until(deadline) / 2
	}
	least := minTimeForWork
	if limit > 0 { // a caller whose deadline is still to come may rely on it
		least = min(least, limit)
	}
	ctx, cancel := m.Clock.WithTimeout(ctx, limit)
	return &timeForWork{ctx: ctx, earliestEnd: m.Clock.Now().Add(least)}, cancel
}

// A nodeStop is a call of Shutdown or Detach.
type nodeStop struct {
	ctx context.Context // the caller's, without the extra time that the handover gets
	// timeForWork is shared by both tiers. It begins with the first wait, so the hooks of BeforeShutdown do not use it up.
	timeForWork func() *timeForWork
}

// nodeStopKey finds the nodeStop in a context. Concurrent calls have different deadlines, so each has its own.
type nodeStopKey struct{}

// ExemptCaller keeps the stop of the manager's node from waiting for the holds that ctx ends with.
func (m *Manager) ExemptCaller(ctx context.Context) { exemptCaller(ctx, m.isOfNode) }

// BeginStop must precede the Shutdown or Detach of the manager's node, and gets the context of that call. The caller must
// pass the returned context to the stop, and call end after it.
func (m *Manager) BeginStop(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := &nodeStop{ctx: ctx, timeForWork: sync.OnceValue(func() *timeForWork {
		limit, _ := m.newTimeForWork(ctx, m.SessionTTL) // end cancels its parent
		return limit
	})}
	return context.WithValue(ctx, nodeStopKey{}, stop), cancel
}

// TimeForHook returns a context that ends when a hook of BeforeShutdown should stop waiting for the program's work.
func (m *Manager) TimeForHook(ctx context.Context) (context.Context, context.CancelFunc) {
	limit, cancel := m.newTimeForWork(ctx.Value(nodeStopKey{}).(*nodeStop).ctx, m.SessionTTL)
	return limit.ctx, cancel
}

// isOfNode reports whether s belongs to the node of this manager of the strict tier.
func (m *Manager) isOfNode(s *Session) bool { return s.manager.strictManager() == m }

// strictManager returns the manager of the node's strict tier, which may be m itself.
func (m *Manager) strictManager() *Manager { return cmp.Or(m.strict, m) }

// awaitWorkAtStop is awaitWork for the stop that ctx belongs to. It waits even without a quorum, since the program may exit as soon
// as the stop returns. A node that takes no locks for the program stops without BeginStop, and has nothing to wait for.
func (s *Session) awaitWorkAtStop(ctx context.Context) error {
	s.manager.Mu.Lock()
	hasWork := s.deferredEnd != nil // an idle session must not begin the time for work
	s.manager.Mu.Unlock()
	if stop, ok := ctx.Value(nodeStopKey{}).(*nodeStop); ok && hasWork {
		return s.awaitWork(context.Background(), stop.timeForWork())
	}
	return nil
}

// errStillInUse follows the name of a lock.
var errStillInUse = errors.New("is left to expire: its function has not returned, " +
	"or its holder has not called Release, Resign or the cancel function of Hold.Context")

// awaitWork waits until no hold of a closed session is in use. It returns an error if the time runs out, or ctx ends.
func (s *Session) awaitWork(ctx context.Context, limit *timeForWork) error {
	m := s.manager
	m.Mu.Lock()
	d := s.deferredEnd
	m.Mu.Unlock()
	if d == nil {
		return nil
	}
	select {
	case <-d.over:
	case <-ctx.Done():
	case <-limit.ctx.Done():
		m.Sleep(max(m.Clock.Until(limit.earliestEnd), 0), d.over, ctx.Done())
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
	err := fmt.Errorf("quorumlock: lock %q %w", first, errStillInUse)
	m.Log.Warn("a lock is still in use", "lock", first, "locks", len(d.kept), "err", err)
	return errs.WithContext(err, cmp.Or(limit.ctx.Err(), ctx.Err()))
}
