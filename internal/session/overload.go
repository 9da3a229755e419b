package session

import (
	"sync/atomic"
	"time"
)

// This file tells a client whether its cluster is overloaded. A late renewal alone is no sign of that, since an election, a
// frozen replica and a long path delay renewals too. See "Overload" in docs/design/clients.md.

// overloadSigns are what a client has seen since its last renewal that was on time.
type overloadSigns struct {
	slowRenewal atomic.Bool  // the last acknowledged renewal was late
	slowPing    atomic.Bool  // the replica has answered a ping slowly
	lastSeenAt  atomic.Int64 // the uptime of the last renewal that was acknowledged during an overload, or 0
}

// lateAfter returns how long a renewal may take before it is late, not counting the time that a replica holds it back.
func (m *Manager) lateAfter() time.Duration { return m.ElectionTimeout / 4 }

// IsRenewalLate reports whether any group's renewal is outstanding and late. It takes no lock.
func (m *Manager) IsRenewalLate() bool {
	for _, g := range m.groups {
		if due := g.renewals.dueAt.Load(); due != 0 && m.LeaseClock() > time.Duration(due)+m.lateAfter() {
			return true
		}
	}
	return false
}

// RecordSlowPing is called when the linked replica has taken much longer than usual to answer a ping.
func (m *Manager) RecordSlowPing() { m.signs.slowPing.Store(true) }

// RecordStarvedReplica is called when a replica's welcome says that it lacks processor time. A new client has no other sign yet.
func (m *Manager) RecordStarvedReplica() { m.admissionGate.RecordQueueing() }

// recordRenewalTime is called when a client's renewal is acknowledged.
func (m *Manager) recordRenewalTime(roundTrip time.Duration) {
	isSlow := roundTrip > m.lateAfter()
	m.signs.slowRenewal.Store(isSlow)
	if !isSlow {
		m.signs.slowPing.Store(false)
		m.admissionGate.ForgetQueueing()
	}
	if m.IsOverloaded() {
		m.signs.lastSeenAt.Store(int64(m.Uptime()))
	}
}

// lacksCPU reports whether work has been seen to wait for a processor, in this process or at a replica.
func (m *Manager) lacksCPU() bool {
	return m.admissionGate.HasQueued() || m.Scheduling.Slack(1 /* wakeup */) > 0
}

// IsOverloaded reports whether this client's renewals are late, for a reason other than an election or a failed link. It takes
// no lock, and is always false in a replica.
func (m *Manager) IsOverloaded() bool {
	if m.isReplicaSlow == nil || !m.lacksCPU() && !m.signs.slowPing.Load() {
		return false
	}
	return m.signs.slowRenewal.Load() || m.IsRenewalLate()
}

// WasOverloaded is like IsOverloaded, but stays true while the work that was put off is being done.
func (m *Manager) WasOverloaded() bool {
	const aftermathInElectionTimeouts = 10
	at := time.Duration(m.signs.lastSeenAt.Load())
	return m.IsOverloaded() || at != 0 && m.Uptime() < at+aftermathInElectionTimeouts*m.ElectionTimeout
}

// SeemsOverloaded is like IsOverloaded, but needs no answer: it is also true while a ping is overdue. It may send a ping. The
// caller must not hold Manager.Mu.
func (m *Manager) SeemsOverloaded() bool {
	return m.IsOverloaded() || m.isReplicaSlow != nil && m.isReplicaSlow()
}
