package session

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A SlotManager is the session manager of a process in one slot of the fast tier. A slot is a partition of the fast
// tier's lock names, which one replica owns and serves from memory.
//
// Each session here, except the slot's own default session, is the child of a session in the parent manager, and ends
// with it. The SlotManager is its own leasePolicy: a session's lease never outlasts the owner's lease on the slot
// (slot_lease.go), and an idle manager becomes dormant, which stops its renewals (dormancy.go).
type SlotManager struct {
	*RemoteManager
	group        *Group // the only one
	link         SlotLink
	localReplica func() (sessions.ID, bool) // see SlotConfig.Host

	// Manager.Mu guards these.
	lease    chainedLease // what is known of the owner's lease on the slot, which caps the sessions' leases
	dormancy dormancy
	renewal  slotRenewal
}

// A SlotLink is the Backend of a SlotManager: its link (connection) to the slot's owner.
type SlotLink interface {
	Link
	// AllowsDormancy reports whether the link is up and idle, and the slot's owner tolerates a pause in renewals. The
	// caller holds Manager.Mu.
	AllowsDormancy() bool
	// HasLink reports whether the link is up. It takes no lock.
	HasLink() bool
	// SchedulePoll sets the time of the next call of SlotManager.Poll, and CancelPoll cancels it. The caller holds
	// Manager.Mu.
	SchedulePoll(delay time.Duration)
	CancelPoll()
}

// A SlotConfig has the parameters of a SlotManager.
type SlotConfig struct {
	Slot       int           // slot number
	ProcessTTL time.Duration // the owner drops this process's registration after this long without a renewal
	// Host returns the ID of the local replica, which runs in the same process as the SlotManager. The ID identifies
	// the replica's current run, and the slot's owner ends the SlotManager's sessions when that run ends. Host returns
	// false if no replica should be reported to the owner.
	Host func() (sessions.ID, bool)
}

// NewSlot returns the session manager of parent's process in a slot.
func NewSlot(e *proc.Env, parent *Manager, cfg SlotConfig, l SlotLink) *SlotManager {
	m := &SlotManager{link: l, localReplica: cfg.Host}
	m.RemoteManager = newRemote(e, Config{Groups: 1, Quotas: parent.quotas, OnJeopardy: parent.cfg.OnJeopardy}, l, roleConfig{
		leasePolicy: m, wakePool: parent.wakePool, strict: parent,
		// A process may have thousands of these managers, so none keeps an idle sender goroutine. One batch is in
		// flight at a time, and it is sent on the caller's goroutine (inline), whatever its size. There is no
		// batchBackoff, so a batch is never retransmitted on a timer: a link loses nothing until it breaks, and
		// retransmissions would only add to an overload.
		sending: sendConfig{maxInFlight: 1, maxInlineCommands: math.MaxInt, push: l.Push},
		// All managers of a node share its admission control, with one lane (queue) for each slot.
		load:       loadConfig{gate: parent.Load.gate, lane: cfg.Slot, observeLatency: parent.Load.observeLatency},
		processTTL: cfg.ProcessTTL, maxSessions: limits.MaxClientSessions, pipelineDefaultOpen: true,
	})
	m.group = m.groups[0]
	m.SetRouter(m)
	return m
}

// Start overrides Manager.Start. The client begins as if it had just woken from dormancy, so the batch of its first call
// carries the first renewal.
func (m *SlotManager) Start() {
	close(m.started)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.dormancy.dormant = true
	m.wakeLocked()
}

// UseProvisionalID lets the manager send its first batch before the owner has enrolled it. It must be called before Start.
func (m *SlotManager) UseProvisionalID() {
	m.group.Machine.SetClientLevel(m.strict.groups[0].FeatureLevel())
	m.self = protocol.ProvisionalID
	close(m.group.ready)
}

// AssignID replaces the provisional ID. No session is open yet, so no caller has seen that.
func (m *SlotManager) AssignID(id sessions.ID, owner uint64) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.self, m.group.leader, m.group.term = id, owner, 1
	for _, s := range m.sessions {
		s.id.Replica, s.id.Epoch = id.Replica, id.Epoch
	}
	for _, b := range m.group.proposer.inFlight {
		b.incarnation = id
	}
	m.group.markRegisteredLocked()
}

// AwaitID waits until the owner has enrolled the client. Only acquires may be sent earlier: the client could not tell
// whether an earlier table has applied its first batch, and other commands must not be repeated.
func (m *SlotManager) AwaitID(ctx context.Context) error {
	return m.await(ctx, m.group.registered, m.group)
}

// Route implements Router. The application can get a child session from Hold.Session and acquire any name with it, so
// the request goes through the parent.
func (m *SlotManager) Route(ctx context.Context, s *Session, r AcquireArgs, wait bool) (*Hold, error) {
	if err := s.Err(); err != nil && err != errs.ErrIdleSessionClosed {
		return nil, r.RejectionError(err)
	}
	return m.strict.router.Route(ctx, s.parent, r, wait)
}

// ApplyNotices extends RemoteManager.ApplyNotices: a manager that is rarely used becomes dormant right afterwards.
func (m *SlotManager) ApplyNotices(group int, notices []wire.Notice) {
	m.remoteGroups[group].applyNotices(notices, func() {
		if m.dormancy.rarelyUsed {
			m.maybeGoDormantLocked()
		}
		m.endCoastingLocked()
	})
}

// ApplySnapshot extends RemoteManager.ApplySnapshot: the next batch carries a renewal, since the new link may lead to
// another owner.
func (m *SlotManager) ApplySnapshot(group int, snapshot []byte) error {
	m.Mu.Lock()
	if m.dormancy.needsRenewal, m.renewal.number = true, 0; m.group.renewals.last > 0 {
		m.pollAfterLocked(0)
	}
	m.Mu.Unlock()
	return m.RemoteManager.ApplySnapshot(group, snapshot)
}

// OutageError overrides Manager.OutageError. It prefers the parent's outage, since a slot has no owner while the cluster
// has no quorum.
func (m *SlotManager) OutageError() error {
	if outage := cmp.Or(m.strict.explanation.Load(), m.strict.outage.Load()); outage != nil {
		return outage
	}
	return m.Manager.OutageError()
}

// ParentSession returns the session on whose behalf a fast-tier lock is acquired. s is the caller's session, or nil if
// the caller named none. The result is normally s itself, and if that is nil, each slot uses a default session of its
// own. With per-session quotas, however, one session must count the locks of both tiers, so a nil s yields the node's
// default session.
func (m *Manager) ParentSession(ctx context.Context, s *Session) (*Session, error) {
	if s == nil && m.quotas.PerSession() {
		return m.ensureDefaultSession(ctx)
	}
	return s, nil
}

// HasChildOf reports whether the slot already has an open session for an acquire by s. s is a session of the parent, or
// nil for the default session.
func (m *SlotManager) HasChildOf(s *Session) bool {
	if s == nil && !m.quotas.PerSession() { // see ParentSession
		return m.HasSession(nil)
	}
	if s = cmp.Or(s, m.strict.defaultSession.Load()); s == nil {
		return false
	}
	child := s.child(m.Manager)
	return child != nil && m.HasSession(child)
}

func (s *Session) child(in *Manager) *Session {
	s.manager.Mu.Lock()
	defer s.manager.Mu.Unlock()
	return s.children[in]
}

// ChildOf returns the session that represents s in the slot, and opens it if necessary.
func (m *SlotManager) ChildOf(ctx context.Context, s *Session) (*Session, error) {
	if child := s.child(m.Manager); child != nil && child.Err() == nil {
		return child, nil
	}
	o := SessionOptions{TTL: s.ttl, Owner: s.owner, MaxWaits: unlimitedWaitsOption, Remote: s.holderIsRemote}
	if s.maxWaits != unlimitedWaits {
		o.MaxWaits = int(s.maxWaits)
	}
	child, err := m.OpenSessionWith(ctx, o)
	if err != nil {
		return nil, err
	}
	child.quota, child.parent, child.maxLockDelay = s.quota, s, s.maxLockDelay
	discard := func() { m.Go(func() { _ = child.Close(m.Ctx) }) }
	s.manager.Mu.Lock()
	defer s.manager.Mu.Unlock()
	switch other := s.children[m.Manager]; {
	case s.state == sessionEnded:
		err = s.cause
	case other != nil && !proc.IsClosed(other.done): // a concurrent call was first
		discard()
		return other, nil
	}
	if err != nil || !m.Go(child.followParent) {
		discard()
		return nil, cmp.Or(err, errs.ErrClosed)
	}
	if s.children == nil {
		s.children = make(map[*Manager]*Session)
	}
	s.children[m.Manager] = child
	return child, nil
}

// followParent ends a child session when its parent ends, or unregisters it if it ends first.
func (s *Session) followParent() {
	parent := s.parent
	select {
	case <-parent.done:
		if err := parent.manager.Err(); err != nil {
			// The node has stopped, but its holders may still be working. Unlike End, Fail does not release their locks.
			s.manager.Fail(err)
			return
		}
		s.End(parent.Err())
	case <-s.done:
		parent.manager.Mu.Lock()
		defer parent.manager.Mu.Unlock()
		if parent.children[s.manager] == s {
			delete(parent.children, s.manager)
		}
	}
}

// beforeSessionOpenLocked implements leasePolicy. It tells the owner which replica hosts this client. That is repeated
// for each session, since the slot may have a new lock table, or the client a new ID.
func (m *SlotManager) beforeSessionOpenLocked(g *Group) {
	if host, ok := m.localReplica(); ok {
		g.proposer.enqueueUrgent(wire.Command{Op: wire.BindClient, Extras: &wire.Extras{Target: host}})
	}
}

// Retire takes an idle manager out of use: it ends all sessions and refuses new ones. It reports whether it did. It
// does nothing if there is a lock request or another call, or if busy, which is called with Manager.Mu held, returns true.
func (m *SlotManager) Retire(busy func() bool) bool {
	return m.retire(busy, func(*lockRequest) bool { return true })
}

// RetireIfUnattended is like Retire, but ignores the requests whose callers have given up. If the owner has granted one, its lock
// stays held until the session expires.
func (m *SlotManager) RetireIfUnattended(busy func() bool) bool {
	return m.retire(busy, func(req *lockRequest) bool { return req.state() != requestAbandoned })
}

func (m *SlotManager) retire(busy func() bool, counts func(*lockRequest) bool) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if busy() || len(m.group.calls.pending) > 0 {
		return false
	}
	for _, s := range m.group.sessions {
		for req := range s.requests.all() {
			if counts(req) {
				return false
			}
		}
	}
	m.stopSessionsLocked(errs.ErrIdleSessionClosed, func(*Session) bool { return true })
	return true
}

// Retired reports whether the manager rejects new sessions, as it does after Retire.
func (m *SlotManager) Retired() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.rejectNewSessions
}

// LastRequestSeq returns the sequence number of the last lock request.
func (m *SlotManager) LastRequestSeq() uint64 {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.lastRequestSeq
}
