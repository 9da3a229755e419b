package session

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A client's acquires yield to its renewals: none starts while a renewal is late because of an overload. Otherwise the
// acquires would keep the replicas too busy to renew anybody. See "Yielding to renewals" in docs/design/clients.md.

// A yieldState has the work that waits for a renewal.
type yieldState struct {
	released      proc.Broadcast // notified when the acquires may go on
	isWatched     atomic.Bool    // see watchYield
	handshake     chan struct{}  // signaled when one handshake may go on
	overloadEnded proc.Broadcast
	restUntil     atomic.Int64  // by LeaseClock; see restAfter; written with Manager.Mu held
	releasedAt    time.Duration // the uptime at which an acknowledgment last released the acquires; Manager.Mu guards it
}

// maxRestInElectionTimeouts limits a rest.
const maxRestInElectionTimeouts = 10

// restAfter returns how long new work waits after a renewal that an overload has made late by the given time. With a thousand
// clients, even one batch per client and round trip can be too much. The rest grows with the square of the delay, so that a mild
// overload costs little throughput.
func (m *Manager) restAfter(lateBy time.Duration) time.Duration {
	const factor = 8
	if !m.signs.crowded.Load() {
		return 0
	}
	late := lateBy.Seconds() / m.ElectionTimeout.Seconds()
	if m.isReplicaOverrun() {
		late *= 2
	}
	return time.Duration(min(factor*late*late, maxRestInElectionTimeouts) * float64(m.ElectionTimeout))
}

// restLeft returns how long the rest still lasts, or 0.
func (m *Manager) restLeft() time.Duration {
	if until := m.yield.restUntil.Load(); until != 0 {
		return max(time.Duration(until)-m.LeaseClock(), 0)
	}
	return 0
}

func (m *Manager) isResting() bool { return m.restLeft() > 0 }

func (m *Manager) isRestingOrLate() bool { return m.isResting() || m.IsRenewalLate() }

// mustYield reports whether new work must wait. The caller must not hold Manager.Mu.
//
// Once the lease has ended, there is nothing left to protect, and a call may have to report that its session has ended.
func (m *Manager) mustYield() bool {
	return m.isClient() && m.isRestingOrLate() && m.SeemsOverloaded() && m.LeaseClock() < m.groups[0].Lease().Expiry
}

// Yield waits until new work may start, or the node stops. It returns ctx.Err() if ctx is done first. It does not check
// again once it is released, since in a lasting overload the next renewal is late already.
func (m *Manager) Yield(ctx context.Context) error {
	released := m.yield.released.Wait()
	if !m.mustYield() {
		return nil
	}
	m.watchYield()
	select {
	case <-released:
	case <-m.Ctx.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// watchYield releases the waiting calls if the rest or the signs of an overload end without an acknowledgment. Thousands of calls may wait,
// so one timer checks that for all of them.
func (m *Manager) watchYield() {
	y := &m.yield
	if y.isWatched.Swap(true) {
		return
	}
	m.Clock.AfterFunc(min(cmp.Or(m.restLeft(), m.ElectionTimeout), m.ElectionTimeout), func() {
		y.isWatched.Store(false)
		if m.Ctx.Err() == nil && m.mustYield() {
			m.watchYield()
		} else {
			y.released.Notify()
		}
	})
}

// YieldHandshake waits until a handshake with a slot may start, or stop is closed. A handshake costs as much as several
// batches, so in an overload only one follows each renewal that releases the acquires. The caller must not hold Manager.Mu.
func (m *Manager) YieldHandshake(stop <-chan struct{}) {
	ended := m.yield.overloadEnded.Wait()
	isWaitingForRenewal := m.IsOverloaded() && m.isRestingOrLate()
	isReconnecting := m.WasOverloaded() && !m.AllGroupsInContact()
	if isWaitingForRenewal || isReconnecting {
		select {
		case <-m.yield.handshake:
		case <-ended:
		case <-stop:
		}
	}
}

// endYieldLocked is called when a client's renewal is acknowledged. See recordRenewalLocked for the arguments.
func (m *Manager) endYieldLocked(took, heldBack time.Duration) {
	if !m.isClient() {
		return
	}
	y := &m.yield
	rest := m.restAfter(m.recordRenewalLocked(took, heldBack))
	if rest > 0 { // all clients see the same delay, and must not return together
		rest = m.Jitter.Around(rest)
	}
	until := int64(m.LeaseClock() + rest)
	switch {
	case !m.IsOverloaded():
		y.restUntil.Store(0)
		y.releasedAt = m.Uptime()
		y.released.Notify()
		y.overloadEnded.Notify()
	case m.isResting(): // a faster renewal shortens the rest
		y.restUntil.Store(min(y.restUntil.Load(), until))
	case m.othersAwaitRenewalLocked(took - heldBack):
		y.restUntil.Store(until)
	default:
		y.restUntil.Store(until)
		y.releasedAt = m.Uptime()
		y.released.Notify()
		proc.Signal(y.handshake)
	}
}

// othersAwaitRenewalLocked reports whether the acquires must rest first, after a renewal with the given round trip. After an election,
// all clients are short of lease, and the acquires of the first ones to be renewed would delay the renewals of the others.
func (m *Manager) othersAwaitRenewalLocked(roundTrip time.Duration) bool {
	hasWaitedLong := m.Uptime()-m.yield.releasedAt >= maxRestInElectionTimeouts*m.ElectionTimeout
	return m.isReplicaOverrun() && roundTrip > m.ElectionTimeout && !hasWaitedLong
}
