package session

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A client of a slot renews only while something relies on its sessions. With nothing but requests in flight it coasts: its
// batches renew it, and further renewals would only add to an overload. With nothing at all it is dormant, and runs no timer.
// Its sessions then outlive their trust. The argument is in docs/design/fast-tier.md, "Dormant clients".

// busyGap is the time between two wake-ups below which a client stays awake: it would stop and start its timers for each call.
const busyGap = 20 * time.Millisecond

// dormancy is that state of a client of a slot. Env.Mu guards it.
type dormancy struct {
	dormant   bool
	sporadic  bool          // the last wake-up came long after the one before
	unrenewed bool          // no renewal was acknowledged since then, or since the link began
	woke      time.Duration // when, by the trust clock

	// The loops that renew and that watch the link end while they are not needed, since a process may have thousands of such
	// clients. Unless the client is dormant, the alarm runs meanwhile and starts them again.
	alarm    *clock.Timer
	unlooped bool   // renewLoop has ended
	watch    func() // the loop that has ended, or nil
}

// Dormant reports whether this is a dormant client of a slot.
func (m *SlotManager) Dormant() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.dormancy.dormant
}

// WokeAt returns when dormancy last ended, by the lease clock, or 0.
func (m *SlotManager) WokeAt() time.Duration {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.dormancy.woke
}

// ParkWatch reports whether the loop that watches the link may end, since the client is dormant. If so, watch is run in a new
// goroutine when it is needed again, unless over is closed.
func (m *SlotManager) ParkWatch(watch func(), over <-chan struct{}) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if m.dormancy.dormant && !proc.IsClosed(over) { // else it could displace that of the next link
		m.dormancy.watch = watch
	}
	return m.dormancy.dormant
}

// pauseRenewalsLocked reports whether renewLoop is to end.
func (m *SlotManager) pauseRenewalsLocked() bool {
	if !m.restLocked() && !m.coastingLocked() {
		return false
	}
	if m.dormancy.unlooped = true; !m.dormancy.dormant {
		m.setAlarmLocked()
	}
	return true
}

// restLocked makes a client of a slot dormant if it is idle, and reports whether it is dormant. It first needs a renewal since
// it woke, or calls that give up early would never find that the link is silent.
func (m *SlotManager) restLocked() bool {
	d := &m.dormancy
	if d.dormant || d.unrenewed || !m.idleLocked() || !m.link.AllowsDormancy() {
		return d.dormant
	}
	d.dormant = true
	if d.alarm != nil {
		d.alarm.Stop()
	}
	for _, p := range m.group.sessions {
		p.dormant = true
		p.timer.Stop()
	}
	return true
}

// idleLocked reports whether the group has no claim, and nothing in flight.
func (m *SlotManager) idleLocked() bool {
	if len(m.group.proposer.sent) > 0 || !m.group.proposer.empty() || len(m.group.calls.under) > 0 || m.group.renewing != nil || !m.group.IsReady() {
		return false
	}
	for _, p := range m.group.sessions {
		if p.state != sessionOpen || p.claims.len() > 0 {
			return false
		}
	}
	return true
}

// coastingLocked reports whether a client of a slot has a batch in flight, and neither a hold nor a place in a queue.
func (m *SlotManager) coastingLocked() bool {
	return len(m.group.proposer.sent) > 0 && !m.hasStakeLocked() && m.link.AllowsDormancy()
}

// HasStake reports whether a client of a slot knows of a hold or a place in a queue, which it would lose with its trust.
func (m *SlotManager) HasStake() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.hasStakeLocked()
}

func (m *SlotManager) hasStakeLocked() bool {
	for _, p := range m.group.sessions {
		for c := range p.claims.all() {
			if s := c.state(); s == claimGranted || s == claimReturned || s == claimQueued {
				return true
			}
		}
	}
	return false
}

// Wake ends the dormancy of a client that is about to ask a question: only renewals show that the link still works.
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
	d.dormant, d.unrenewed, d.sporadic, d.woke = false, true, now-d.woke >= busyGap, now
	m.setAlarmLocked()
}

func (m *SlotManager) setAlarmLocked() {
	switch d, soon := &m.dormancy, m.ElectionTimeout/4; {
	case m.ErrLocked() != nil:
	case d.alarm == nil:
		d.alarm = m.Clock.AfterFunc(soon, m.ringAlarm)
	default:
		d.alarm.Reset(soon)
	}
}

// ringAlarm starts the loops that are needed now.
func (m *SlotManager) ringAlarm() {
	d := &m.dormancy
	m.Mu.Lock()
	defer m.Mu.Unlock()
	switch {
	case m.restLocked():
	case !m.coastingLocked():
		m.startLoopsLocked()
	default:
		if m.LeaseClock()-max(d.woke, m.group.heartbeat.since) >= m.ElectionTimeout {
			m.startWatchLocked()
		}
		m.setAlarmLocked()
	}
}

func (m *SlotManager) startLoopsLocked() {
	m.startWatchLocked()
	if d := &m.dormancy; d.unlooped && m.ErrLocked() == nil {
		d.unlooped = false
		m.Goroutines.Go(m.renewLoop)
	}
}

func (m *SlotManager) startWatchLocked() {
	if d := &m.dormancy; d.watch != nil && m.ErrLocked() == nil {
		m.Goroutines.Go(d.watch)
		d.watch = nil
	}
}

// renewedAwakeLocked is called when a renewal has extended the trust in the sessions.
func (m *SlotManager) renewedAwakeLocked() {
	d := &m.dormancy
	if !d.unrenewed || d.dormant {
		return
	}
	d.unrenewed = false
	for _, p := range m.group.sessions {
		p.rouseLocked()
	}
}

// rouseLocked has a session lost at the end of its trust again, at once if that has passed. Every grant does, so that no
// hold depends on a dormant session.
func (s *Session) rouseLocked() {
	if s.dormant && s.state == sessionOpen {
		s.dormant = false
		s.timer.Reset(max(s.holder.doubtIn(s), time.Millisecond))
	}
}

// grantedLocked implements leasePolicy. If the local lease is short, the next renewal cannot wait for the alarm.
func (m *SlotManager) grantedLocked(s *Session) {
	s.rouseLocked()
	if m.dormancy.unlooped && m.lease.limit < m.ElectionTimeout {
		m.startLoopsLocked()
	}
}
