package session

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A client's acquires yield to its renewals: none starts while a renewal is late because of an overload. Otherwise the
// acquires would keep the replicas too busy to renew anybody. See "Overload" in docs/design/clients.md.

// A yieldState has the work that waits for a renewal.
type yieldState struct {
	released      proc.Broadcast // notified when the acquires may go on
	isWatched     atomic.Bool    // see watchYield
	handshake     chan struct{}  // signaled when one handshake may go on
	overloadEnded proc.Broadcast
	restUntil     atomic.Int64 // by LeaseClock; see restAfter; written with Manager.Mu held
}

// restAfter returns how long new acquires wait after a renewal that took roundTrip in an overload. With a thousand clients,
// even one batch per client and round trip can be too much.
func (m *Manager) restAfter(roundTrip time.Duration) time.Duration {
	const factor, maxElectionTimeouts = 8, 10
	excess := max(roundTrip-m.lateAfter(), 0).Seconds() / m.ElectionTimeout.Seconds()
	return time.Duration(min(factor*excess*excess, maxElectionTimeouts) * float64(m.ElectionTimeout))
}

func (m *Manager) isResting() bool {
	until := m.yield.restUntil.Load()
	return until != 0 && m.LeaseClock() < time.Duration(until)
}

// mustYield reports whether new work must wait. The caller must not hold Manager.Mu.
//
// Once the lease has ended, there is nothing left to protect, and a call may have to report that its session has ended.
func (m *Manager) mustYield() bool {
	if m.isReplicaSlow == nil || !(m.isResting() && m.lacksCPU()) && !m.IsRenewalLate() {
		return false
	}
	return m.SeemsOverloaded() && m.LeaseClock() < m.groups[0].Lease().Expiry
}

// Yield waits until new work may start, or the node stops. It returns ctx.Err() if ctx is done first. It waits for one
// acknowledgment at most, since in a lasting overload the next renewal is late already.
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

// watchYield releases the waiting calls if the signs of an overload end without an acknowledgment. Thousands of calls may wait,
// so one timer checks that for all of them.
func (m *Manager) watchYield() {
	y := &m.yield
	if y.isWatched.Swap(true) {
		return
	}
	m.Clock.AfterFunc(m.ElectionTimeout, func() {
		y.isWatched.Store(false)
		if m.Ctx.Err() == nil && m.mustYield() {
			m.watchYield()
		} else {
			y.released.Notify()
		}
	})
}

// YieldHandshake waits until a handshake with a slot may start, or stop is closed. A handshake costs as much as several
// batches, so in an overload only one follows each renewal that releases the acquires.
func (m *Manager) YieldHandshake(stop <-chan struct{}) {
	if ended := m.yield.overloadEnded.Wait(); m.IsOverloaded() || m.WasOverloaded() && !m.AllGroupsInContact() {
		select {
		case <-m.yield.handshake:
		case <-ended:
		case <-stop:
		}
	}
}

// endYieldLocked is called when a client's renewal is acknowledged. roundTrip is the time that it took, less the longest time
// for which a replica may hold it back.
func (m *Manager) endYieldLocked(took, roundTrip time.Duration) {
	if m.isReplicaSlow == nil {
		return
	}
	if m.isResting() { // a starved replica holds nothing back
		roundTrip = took
	}
	// The overloaded replica may be the owner of a slot. Its own clients would otherwise be the only ones that yield.
	roundTrip = max(roundTrip, m.admissionGate.TakeLongestQueueing())
	m.recordRenewalTime(roundTrip)
	y := &m.yield
	if !m.IsOverloaded() {
		y.restUntil.Store(0)
		y.released.Notify()
		y.overloadEnded.Notify()
		return
	}
	until := int64(m.LeaseClock() + m.restAfter(roundTrip))
	if m.isResting() {
		y.restUntil.Store(min(y.restUntil.Load(), until))
		if !m.lacksCPU() {
			y.released.Notify()
		}
		return
	}
	y.restUntil.Store(until)
	y.released.Notify()
	proc.Signal(y.handshake)
}
