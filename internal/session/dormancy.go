package session

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file lets a SlotManager, the client of one slot (partition) of the fast tier, stop renewing while no lock
// depends on its sessions. If the client only waits for the results of its commands, it sends no separate renewals,
// which would add to an overload: its batches of commands carry renewals too. If it has no requests at all, it becomes
// dormant and runs no timer. Its sessions hold no locks then, so they stay open even when their local leases run out.
// (A local lease is the time for which a session may use locks without a renewal.) The safety argument is in
// docs/design/fast-tier.md, "Dormant clients".

// rareWakeInterval separates rarely used clients from busy ones. A client whose last two wake-ups were at least
// this far apart is rarely used, and SlotManager.ApplyNotices makes it dormant again as soon as a call has its result.
// A busier client stays awake, or it would stop and start its timers for each call.
const rareWakeInterval = 20 * time.Millisecond

// dormancy tracks whether a SlotManager is dormant and which of its loops are stopped. Manager.Mu guards it.
type dormancy struct {
	dormant      bool
	rarelyUsed   bool          // the last two wake-ups were at least rareWakeInterval apart
	needsRenewal bool          // no renewal was acknowledged since the last wake-up or the start of the link
	wokeAt       time.Duration // time of the last wake-up, by m.LeaseClock

	// The renewal loop and the monitor of the link (the connection to the slot's owner) exit while they are not
	// needed, since a process may have thousands of slot clients. Unless the client is dormant, restartTimer runs
	// meanwhile and restarts them.
	restartTimer     *clock.Timer
	renewLoopStopped bool   // renewLoop has exited
	parkedMonitor    func() // restarts the link monitor; nil unless it has exited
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

// ParkLinkMonitor reports whether the link monitor may exit because the client is dormant or has only just woken. If so,
// monitor runs in a new goroutine when it is needed again, unless linkDone is already closed.
func (m *SlotManager) ParkLinkMonitor(monitor func(), linkDone <-chan struct{}) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	d := &m.dormancy
	park := d.dormant || d.renewLoopStopped && m.LeaseClock()-d.wokeAt < m.restartDelay()
	if park && !proc.IsClosed(linkDone) { // a closed link must not displace the next link's monitor
		d.parkedMonitor = monitor
	}
	return park
}

// restartDelay is how long a client that has woken runs without its loops. Most calls are over by then.
func (m *SlotManager) restartDelay() time.Duration { return m.ElectionTimeout / 4 }

// pauseRenewalsLocked reports whether renewLoop should exit, because the client is or can become dormant, or because
// its batches carry the renewals.
func (m *SlotManager) pauseRenewalsLocked() bool {
	if !m.maybeGoDormantLocked() && !m.batchesSufficeLocked() {
		return false
	}
	if m.dormancy.renewLoopStopped = true; !m.dormancy.dormant {
		m.armRestartTimerLocked()
	}
	return true
}

// maybeGoDormantLocked makes an idle client dormant, and reports whether the client is dormant. It requires a renewal
// since the last wake-up; otherwise calls that give up early would never detect a dead link.
func (m *SlotManager) maybeGoDormantLocked() bool {
	d := &m.dormancy
	if d.dormant || d.needsRenewal || !m.idleLocked() || !m.link.AllowsDormancy() {
		return d.dormant
	}
	d.dormant = true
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
	if len(m.group.proposer.inFlight) > 0 || !m.group.proposer.empty() || len(m.group.calls.pending) > 0 || m.group.pendingRenewal != nil || !m.group.IsReady() {
		return false
	}
	for _, s := range m.group.sessions {
		if s.state != sessionOpen || s.requests.len() > 0 {
			return false
		}
	}
	return true
}

// batchesSufficeLocked reports whether the client needs no separate renewals: it has a batch in flight, and neither
// holds a lock nor waits in a queue.
func (m *SlotManager) batchesSufficeLocked() bool {
	return len(m.group.proposer.inFlight) > 0 && !m.holdsOrWaitsLocked() && m.link.AllowsDormancy()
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
	m.armRestartTimerLocked()
}

func (m *SlotManager) armRestartTimerLocked() {
	switch d, soon := &m.dormancy, m.restartDelay(); {
	case m.ErrLocked() != nil:
	case d.restartTimer == nil:
		d.restartTimer = m.Clock.AfterFunc(soon, m.onRestartTimer)
	default:
		d.restartTimer.Reset(soon)
	}
}

// onRestartTimer restarts the loops that are needed now.
func (m *SlotManager) onRestartTimer() {
	d := &m.dormancy
	m.Mu.Lock()
	defer m.Mu.Unlock()
	switch {
	case m.maybeGoDormantLocked():
	case !m.batchesSufficeLocked():
		m.startLoopsLocked()
	default:
		if m.LeaseClock()-max(d.wokeAt, m.group.renewals.lastAckedSendTime) >= m.ElectionTimeout {
			m.startMonitorLocked()
		}
		m.armRestartTimerLocked()
	}
}

func (m *SlotManager) startLoopsLocked() {
	m.startMonitorLocked()
	if d := &m.dormancy; d.renewLoopStopped && m.ErrLocked() == nil {
		d.renewLoopStopped = false
		m.Goroutines.Go(m.renewLoop)
	}
}

func (m *SlotManager) startMonitorLocked() {
	if d := &m.dormancy; d.parkedMonitor != nil && m.ErrLocked() == nil {
		m.Goroutines.Go(d.parkedMonitor)
		d.parkedMonitor = nil
	}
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

// onGrantLocked implements leasePolicy. It makes the session subject to expiry again. If the slot's owner has little of
// its own lease left, the local lease is short too, so renewals restart without waiting for restartTimer.
func (m *SlotManager) onGrantLocked(s *Session) {
	s.resumeExpiryLocked()
	if m.dormancy.renewLoopStopped && m.lease.slotLeaseLeft < m.ElectionTimeout {
		m.startLoopsLocked()
	}
}

// stopTimersLocked implements leasePolicy.
func (m *SlotManager) stopTimersLocked() {
	if t := m.dormancy.restartTimer; t != nil {
		t.Stop()
	}
}
