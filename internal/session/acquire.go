package session

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// The values of an acquire's wait argument.
const (
	waitIfHeld = true
	failIfHeld = false
)

// Acquire waits in the queue of a lock until the lock is granted or ctx ends.
func (s *Session) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.routeAcquire(ctx, []string{name}, waitIfHeld, opts)
}

// TryAcquire acquires a lock if it is free, and does not join its queue.
func (s *Session) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return s.routeAcquire(ctx, []string{name}, failIfHeld, opts)
}

// AcquireAll is like Acquire, but acquires several locks as one hold.
func (s *Session) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.routeAcquire(ctx, names, waitIfHeld, opts)
}

// TryAcquireAll is like TryAcquire, but acquires several locks as one hold.
func (s *Session) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return s.routeAcquire(ctx, names, failIfHeld, opts)
}

// routeAcquire validates the arguments, and runs the acquire on the manager that is responsible for the names.
func (s *Session) routeAcquire(ctx context.Context, names []string, wait bool, opts []AcquireOption) (*Hold, error) {
	r, err := s.manager.CheckAcquire(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	if delay := r.Options.Delay; s.maxLockDelay > 0 && delay > s.maxLockDelay {
		return nil, check.Invalid("LockDelay", delay.String(), fmt.Sprintf(
			"must be at most %v in a RemoteClient or resumed session with Options.Discover, since a new cluster waits only that long for old locks", s.maxLockDelay))
	}
	return s.manager.router.Route(ctx, s, r, wait)
}

// Acquire acquires the locks in r for s, or for the node's default session if s is nil. If wait is false, the request
// does not join a lock's queue. queued reports whether the request waited in a lock's queue. With the Linger option, a
// released lock stays cached in this process, and Acquire tries that cache first.
//
// r.Name is the only lock name, or the first of several. r.Names lists all names if there are several, and is empty for
// a single lock.
func (m *Manager) Acquire(ctx context.Context, s *Session, r AcquireArgs, wait bool) (h *Hold, queued bool, err error) {
	if r.Options.Linger > 0 {
		if h := m.acquireCached(ctx, s, &r); h != nil {
			return h, false, nil
		}
	}
	if s == nil {
		if s, err = m.ensureDefaultSession(ctx); err != nil {
			return nil, false, fmt.Errorf("acquire %s: %w", r.QuotedNames(), err)
		}
	}
	if len(r.Names) > 0 && len(m.groups) > 1 {
		if byGroup := m.splitByGroup(r); len(byGroup) > 1 {
			// The ticket is the call's place in the queue of admission control. Only the first group's request uses it.
			byGroup[0].Ticket = r.Ticket
			return s.acquireSet(ctx, r, byGroup, wait)
		}
	}
	return s.AcquireInGroup(ctx, r, wait)
}

// AcquireInGroup acquires locks that all belong to one Raft group. It enqueues a lock request for the log and blocks
// until the request is granted or rejected, or ctx ends.
func (s *Session) AcquireInGroup(ctx context.Context, r AcquireArgs, wait bool) (h *Hold, queued bool, err error) {
	m := s.manager
	// Admission control may have held this call back. Its ticket makes the calls for one name enqueue in arrival order.
	if err := r.Ticket.AwaitEarlier(ctx); err != nil {
		return nil, false, m.Load.admissionError(&r, err)
	}
	h, wake, unsent, err := m.enqueueRequest(s, r, wait)
	r.Ticket.UnblockNext()
	if err != nil {
		m.wakePool.Put(wake) // no request refers to it
		return nil, false, fmt.Errorf("acquire %s: %w", r.QuotedNames(), err)
	}
	h.session.group.sendInline(&unsent)
	if !awaitSignal(ctx, wake) {
		if h.abandon() {
			queued, err = m.abandonError(h, ctx.Err())
			return nil, queued, err
		}
		<-wake
	}
	m.wakePool.Put(wake)
	queued, rejection := h.result()
	// Sleep if the fencing token is too far ahead of the wall clock in Unix microseconds. A cluster that replaces this
	// one takes its first token from the clock, and that token must exceed all earlier ones. A hold with a time limit
	// (MaxHold) is exempt, since the sleep would use up its time.
	if rejection == nil && r.Options.MaxHold == 0 {
		m.delayIfTokenAhead(ctx, h)
	}
	// The session may have expired at the moment of the grant. The hold is not returned then, and the end of the
	// session releases it.
	if err := s.Err(); err != nil {
		m.Mu.Lock()
		h.endUseLocked()
		m.Mu.Unlock()
		return nil, queued, fmt.Errorf("acquire %s: %w", r.QuotedNames(), err)
	}
	if rejection != nil {
		return nil, queued, r.RejectionError(rejection)
	}
	return h, queued, nil
}

// awaitSignal receives a signal from c, and returns false if ctx ends first. It avoids a select where it can, and does not
// consult ctx if the signal is ready.
func awaitSignal(ctx context.Context, c chan struct{}) (received bool) {
	if tryReceive(c) {
		return true
	}
	ctxDone := ctx.Done()
	if ctxDone == nil {
		<-c
		return true
	}
	select {
	case <-c:
		return true
	case <-ctxDone:
		return false
	}
}

// enqueueRequest creates a lock request and queues it for the next batch. wake is signaled when the request has a
// result. unsent is a batch that the calling goroutine should send itself, or empty. The caller must pass it to
// sendInline, which must run without m.Mu.
func (m *Manager) enqueueRequest(s *Session, r AcquireArgs, wait bool) (h *Hold, wake chan struct{}, unsent wire.Entry, err error) {
	g := m.GroupOf(r.Name)
	if r.Options.Linger > 0 && m.resumable {
		// A resumable client, whose next run takes over its sessions, must find exactly the locks that it held.
		r.Options.Linger = 0
	}
	if r.Options.Linger > 0 && !m.tokenPacer.mayCacheLocks() {
		r.Options.Linger = 0 // a cached lock reserves a block of tokens, and the tokens are already ahead of the clock
	}
	// Allocate before taking the mutex: an allocation may have to assist the garbage collector first.
	wake = m.newWakeChan()
	h = &Hold{lockRequest{name: r.Name, mayWait: wait, maxQueue: r.Options.MaxQueue, waitOrHoldStart: m.requestTime(), wake: wake,
		quotaRule: m.quotas.RuleOf(r.Name, r.Names)}}
	if !r.Options.isPlainExclusive() || len(r.Names) > 0 || s.maxWaits != unlimitedWaits {
		h.details.Store(newHoldDetails(r)) // only a request with options or several names needs them
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	switch {
	case m.ErrLocked() != nil: // the node has stopped
		return nil, wake, unsent, m.ErrLocked()
	case s.state == sessionEnded:
		return nil, wake, unsent, s.cause
	case g.proposer.queuedAcquires() >= maxPending:
		m.stats.recordRefusal(locktype.RefusalBusy)
		return nil, wake, unsent, errs.ErrBusy
	}
	// This process may still hold one of r's locks, unused, in its cache. Release it to the cluster, or r would wait
	// for it.
	m.cache.writeBackIdleLocked(&r)
	if err := m.quotas.Admit(quota.Request{Account: s.quota, Rule: h.quotaRule, Names: r.Names}, wait); err != nil {
		m.stats.recordRefusal(locktype.RefusalQuota)
		return nil, wake, unsent, err
	}
	h.session = s.ensureGroupSessionLocked(g)
	s.statsLocked().recordAcquire(&r)
	h.enqueueWithoutSendingLocked()
	return h, wake, g.prepareSendLocked(), nil
}

// abandonError returns the error for a caller whose ctx ended, which says what the request was waiting for. queued
// reports whether it waited in the lock's queue.
func (m *Manager) abandonError(h *Hold, ctxErr error) (queued bool, err error) {
	// wasQueued and mayWait no longer change, so they are read without m.Mu. The cluster briefly queues even a
	// TryAcquire while another process gives up a cached lock. That does not count as waiting.
	if !h.wasQueued || !h.mayWait {
		return false, fmt.Errorf("acquire %q: %w", h.name, h.session.group.NoResponseError(ctxErr))
	}
	held := h.blockerWhenQueued()
	if held == nil {
		held = m.backend.Blocker(h.ref())
	}
	return true, errs.HeldWithContext(held, ctxErr)
}

// blockerWhenQueued returns the holders of the lock at the time the request was queued, or nil if no replica reported
// them.
func (lr *lockRequest) blockerWhenQueued() *locktype.HeldError {
	lr.session.manager.Mu.Lock()
	defer lr.session.manager.Mu.Unlock()
	if lr.notifier == nil {
		return nil
	}
	return lr.notifier.blocker
}

// newWakeChan returns a pooled channel that carries one signal to one caller. That caller returns it to the pool, and
// no other goroutine may send or receive on it afterwards.
func (m *Manager) newWakeChan() chan struct{} {
	if c := m.wakePool.Get(); c != nil {
		return c.(chan struct{})
	}
	return make(chan struct{}, 1)
}
