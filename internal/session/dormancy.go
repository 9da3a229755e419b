package session

import "time"

// This file lets a SlotManager stop renewing while no lock depends on its sessions. The safety argument is in
// docs/design/fast-tier.md, "Dormant clients".

// rareWakeInterval separates rarely used clients from busy ones. A client whose last two wake-ups were at least
// this far apart is rarely used, and SlotManager.ApplyNotices makes it dormant again as soon as a call has its result.
// A busier client stays awake, or it would stop and start its timers for each call.
const rareWakeInterval = 20 * time.Millisecond

// dormancy tracks whether a SlotManager is dormant. Manager.Mu guards it.
type dormancy struct {
	dormant      bool
	rarelyUsed   bool          // the last two wake-ups were at least rareWakeInterval apart
	needsRenewal bool          // no renewal was acknowledged since the last wake-up or the start of the link
	wokeAt       time.Duration // time of the last wake-up, by m.LeaseClock
}

// Dormant reports whether the client is dormant.
func (m *SlotManager) Dormant() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.dormancy.dormant
}

// WokeAt returns when dormancy last ended, as a reading of m.LeaseClock, or 0.
func (m *SlotManager) WokeAt() time.Duration {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.dormancy.wokeAt
}

// maybeGoDormantLocked makes an idle client dormant, and reports whether the client is dormant. It requires a renewal
// since the last wake-up; otherwise calls that give up early would never detect a dead link.
func (m *SlotManager) maybeGoDormantLocked() bool {
	d := &m.dormancy
	if d.dormant || d.needsRenewal || !m.idleLocked() || !m.link.AllowsDormancy() {
		return d.dormant
	}
	d.dormant, m.renewal.previousRoundTrip = true, 0
	m.stopTimersLocked()
	for _, s := range m.group.sessions {
		s.dormant = true
		s.timer.Stop()
	}
	return true
}

// idleLocked reports whether the client has no lock request and nothing in flight. m.group holds the client's state for
// the slot, as it would for a Raft group.
func (m *SlotManager) idleLocked() bool {
	g := m.group
	for _, s := range g.sessions { // first, since it decides at each renewal of a holder
		if s.state != sessionOpen || s.requests.len() > 0 {
			return false
		}
	}
	return len(g.proposer.inFlight) == 0 && g.proposer.empty() && len(g.calls.pending) == 0 && !m.renewalPendingLocked() && g.IsReady()
}

// HoldsOrWaits reports whether the client has a hold or a place in a queue, which it would lose if its local lease
// expired. A released lock that is still cached in this process (requestCachedIdle) counts as a hold.
func (m *SlotManager) HoldsOrWaits() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.holdsOrWaitsLocked()
}

func (m *SlotManager) holdsOrWaitsLocked() bool {
	for _, s := range m.group.sessions {
		if s.deferredEnd != nil {
			return true
		}
		for req := range s.requests.all() {
			if state := req.state(); state == requestGranted || state == requestCachedIdle || state == requestQueued {
				return true
			}
		}
	}
	return false
}

// Wake ends dormancy before the client sends a query, since only renewals show that the link still works.
func (m *SlotManager) Wake() {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.wakeLocked()
}

func (m *SlotManager) wakeLocked() {
	d := &m.dormancy
	if !d.dormant {
		return
	}
	now := m.LeaseClock()
	d.dormant, d.needsRenewal, d.rarelyUsed, d.wokeAt = false, true, now-d.wokeAt >= rareWakeInterval, now
	m.pollAfterLocked(m.firstPollDelay())
}

// resumeSessionExpiryLocked makes the sessions subject to expiry again, once the first renewal after a wake-up has
// extended their local leases.
func (m *SlotManager) resumeSessionExpiryLocked() {
	d := &m.dormancy
	if !d.needsRenewal || d.dormant {
		return
	}
	d.needsRenewal = false
	for _, s := range m.group.sessions {
		s.resumeExpiryLocked()
	}
}

// resumeExpiryLocked makes a dormant session expire at the end of its local lease again, immediately if that has
// passed. Every grant calls it, so that no hold depends on a dormant session.
func (s *Session) resumeExpiryLocked() {
	if s.dormant && s.state == sessionOpen {
		s.dormant = false
		s.timer.Reset(max(s.manager.nextLeaseCheck(s), time.Millisecond))
	}
}
