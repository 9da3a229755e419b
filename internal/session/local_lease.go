package session

import (
	"fmt"
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file maintains the local lease of a session: the time for which this process may use the session's locks without
// another renewal. It ends before the session expires in the cluster, so a holder stops before its lock is granted to
// another. A session is in jeopardy once half of its local lease has passed without a renewal.
//
// A session may be open in several Raft groups, each of which renews it separately. In the fast tier, where one replica
// serves locks from memory, a session that holds nothing may be dormant: its renewals are paused, and it does not
// expire. Sessions for Raft-replicated locks are never dormant.

// leaseValid reports whether the local lease has time left. A session that is still being opened has no lease to lose.
func (s *Session) leaseValid() bool {
	until := s.leaseExpiry.Load()
	return until == 0 || s.manager.LeaseClock() < time.Duration(until)
}

// leaseRemaining returns the time left on the local lease.
func (s *Session) leaseRemaining() time.Duration {
	return time.Duration(s.leaseExpiry.Load()) - s.manager.LeaseClock()
}

// maybeExpireLocked ends a session whose local lease has run out. A dormant session, which exists only in the fast
// tier, is exempt. The caller must hold Manager.Mu.
func (m *Manager) maybeExpireLocked(s *Session) {
	if s.state != sessionOpen || s.dormant || s.leaseValid() {
		return
	}
	// The logged delay is the longest time that a goroutine of this process recently waited for a CPU.
	m.Log.Log(m.Ctx, s.levelOfLoss(), "session lost: it could not be renewed in time",
		"session", s.id.String(), "delay", proc.RoundForDisplay(m.Scheduling.MaxDelay()))
	cause := m.explainCPUStarvation(m.leasePolicy.expiryCauseLocked(s), m.leasePolicy.leaseLengthLocked(s.ttl))
	m.endSessionLocked(s, fmt.Errorf("%w: not renewed in time: %w", errs.ErrSessionExpired, cause))
}

// extendLeaseLocked extends a session's local lease in one group, counting from the group's last acknowledged renewal.
// The caller must hold Manager.Mu.
func (m *Manager) extendLeaseLocked(gs *groupSession) {
	until := max(gs.group.renewals.lastAckedSendTime+m.leasePolicy.leaseLengthLocked(gs.ttl), 1) // 0 would never expire: see leaseValid
	if !gs.openedInGroup || gs.state != sessionOpen || until <= gs.groupExpiry {
		return
	}
	if !gs.dormant && !gs.leaseValid() {
		m.maybeExpireLocked(gs.Session) // an expired lease is never revived
		return
	}
	gs.groupExpiry = until
	m.updateLeaseLocked(gs.Session)
}

// updateLeaseLocked sets a session's local lease to the earliest expiry among its groups, since a session that is lost
// in one group is lost in all. The caller must hold Manager.Mu.
func (m *Manager) updateLeaseLocked(s *Session) {
	until := time.Duration(math.MaxInt64)
	s.forEachGroupLocked(func(gs *groupSession) {
		if gs.openedInGroup {
			until = min(until, gs.groupExpiry)
		}
	})
	before := time.Duration(s.leaseExpiry.Load())
	s.leaseExpiry.Store(int64(until))
	if until > before {
		s.inJeopardy = false
	}
	if s.timer == nil {
		s.timer = m.Clock.AfterFunc(m.nextLeaseCheck(s), func() { m.checkLease(s) })
	} else if until < before { // a group that was slow to open the session can shorten the lease
		s.timer.Reset(max(m.nextLeaseCheck(s), time.Millisecond))
	}
}

// nextLeaseCheck returns the time until the session enters jeopardy or, if it is in jeopardy, until it expires.
func (m *Manager) nextLeaseCheck(s *Session) time.Duration {
	if s.inJeopardy {
		return s.leaseRemaining()
	}
	return s.leaseRemaining() - m.leasePolicy.leaseLengthLocked(s.ttl)/2
}

// checkLease runs on the session's timer. It expires the session or puts it in jeopardy if either is due.
func (m *Manager) checkLease(s *Session) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.maybeExpireLocked(s)
	if s.state != sessionOpen || s.dormant {
		return
	}
	if m.nextLeaseCheck(s) <= 0 && !s.inJeopardy {
		s.inJeopardy = true
		m.stats.recordLateRenewal()
		until := m.Clock.Now().Add(s.leaseRemaining())
		m.leasePolicy.logJeopardyLocked(s, until)
		m.notifyJeopardyLocked(s, until)
	}
	s.timer.Reset(max(m.nextLeaseCheck(s), time.Millisecond))
}

// notifyJeopardyLocked calls OnJeopardy in a goroutine. Calls for one session never overlap. The caller must hold
// Manager.Mu.
func (m *Manager) notifyJeopardyLocked(s *Session, until time.Time) {
	f := m.cfg.OnJeopardy
	if f == nil || s.isInternal {
		return
	}
	if s.notifying {
		s.queuedJeopardyDeadline = until
		return
	}
	s.notifying = true
	go func() {
		for more := true; more; until, more = m.nextJeopardyNotice(s) {
			f(s, until)
		}
	}()
}

// nextJeopardyNotice returns the deadline for another call of OnJeopardy, if one became due during the previous call
// and the session is still in jeopardy.
func (m *Manager) nextJeopardyNotice(s *Session) (until time.Time, ok bool) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	until, s.queuedJeopardyDeadline = s.queuedJeopardyDeadline, time.Time{}
	s.notifying = !until.IsZero() && s.inJeopardy && s.state == sessionOpen
	return until, s.notifying
}

// HasValidLease reports whether any open session has time left on its local lease.
func (m *Manager) HasValidLease() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, s := range m.sessions {
		if s.state == sessionOpen && m.LeaseClock() < time.Duration(s.leaseExpiry.Load()) {
			return true
		}
	}
	return false
}
