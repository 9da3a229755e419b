package session

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A SlotManager has no goroutine, since a process may have thousands. One timer polls all slot managers of a node, so that
// their renewals are sent together.

// A slotRenewal is the last renewal that a SlotManager has sent outside a batch.
type slotRenewal struct {
	number            uint64        // 0 if the present link has carried none
	sentAt            time.Duration // by LeaseClock
	roundTrip         time.Duration // of the last renewal that was acknowledged, in a batch or not
	previousRoundTrip time.Duration // of the one before it; 0 after dormancy
	isCoasting        bool          // the last poll found no need for renewals
}

// A Poll is the result of SlotManager.Poll.
type Poll struct {
	Renewal    wire.Entry // to be sent, unless its Renewal is 0
	Deferrable bool       // the lease is long enough for a relay to hold the renewal back
	Waiting    bool       // an earlier message is unanswered, so the link may be dead
}

// firstPollDelay is how long a client that has woken is left alone. Most calls are over by then.
func (m *SlotManager) firstPollDelay() time.Duration { return m.ElectionTimeout / 4 }

// coastingPollDelay is the time until the next poll of a client that sends no renewals. An answer ends that early.
func (m *SlotManager) coastingPollDelay() time.Duration { return 2 * m.ElectionTimeout }

// endCoastingLocked is called after each answer, which may have granted a lock that needs renewals.
func (m *SlotManager) endCoastingLocked() {
	if m.renewal.isCoasting {
		m.renewal.isCoasting = false
		left, _ := m.untilRenewalLocked(m.LeaseClock())
		m.pollAfterLocked(min(left, m.firstPollDelay()))
	}
}

// pollAfterLocked schedules the next poll. The lower bound prevents a busy loop as the owner's lease runs out.
func (m *SlotManager) pollAfterLocked(delay time.Duration) {
	if m.ErrLocked() == nil && !m.dormancy.dormant {
		m.link.SchedulePoll(max(delay, m.ElectionTimeout/200))
	}
}

// stopTimersLocked implements leasePolicy.
func (m *SlotManager) stopTimersLocked() { m.link.CancelPoll() }

func (m *SlotManager) renewalPendingLocked() bool { return m.group.renewals.acked < m.renewal.number }

// batchesSufficeLocked reports whether the client neither holds a lock nor waits in a queue, and has a batch in flight, an
// overloaded cluster or no link. Separate renewals would then only add to an overload.
func (m *SlotManager) batchesSufficeLocked() bool {
	hasBatch := len(m.group.proposer.inFlight) > 0 && m.link.AllowsDormancy()
	isRenewalUseless := hasBatch || m.strict.Load.IsOverloaded() || !m.link.HasLink()
	return isRenewalUseless && !m.holdsOrWaitsLocked()
}

// untilRenewalLocked returns the time until the next renewal is due, and the interval between two.
func (m *SlotManager) untilRenewalLocked(now time.Duration) (left, interval time.Duration) {
	ttl := m.group.shortestTTLLocked()
	interval = max(m.Load.renewInterval(ttl, 0 /* roundTrip */), sessions.RenewEvery(ttl)/2) // more renewals would add to the starvation
	switch {
	case m.renewalPendingLocked():
		// A starved process reads many acknowledgments at once, and the newest must leave time until its next read.
		return m.renewal.sentAt + max(interval, m.ElectionTimeout/3) - now, interval
	case m.dormancy.needsRenewal:
		return 0, interval
	}
	return m.group.renewals.lastAckedSendTime + interval - now, interval
}

// Poll makes an idle client dormant, or returns a renewal if one is due, and schedules the next poll. With early, it also
// returns one before it is due, to join those of other slots.
func (m *SlotManager) Poll(early bool) (p Poll) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if m.ErrLocked() != nil || m.maybeGoDormantLocked() {
		return p
	}
	g, now, pending := m.group, m.LeaseClock(), m.renewalPendingLocked()
	g.maybeStartSenderLocked() // for a default session whose first acquire was never enqueued
	left, interval := m.untilRenewalLocked(now)
	p.Waiting = pending || m.dormancy.needsRenewal || len(g.proposer.inFlight) > 0
	switch {
	case m.batchesSufficeLocked():
		m.renewal.isCoasting = true
		m.pollAfterLocked(m.coastingPollDelay())
		return p
	case left <= interval/16, early && !pending && left <= interval*3/4:
		m.renewal.number, m.renewal.sentAt = g.renewals.add(now, 0 /* delay */), now
		p.Renewal = wire.Entry{Replica: m.self.Replica, Epoch: m.self.Epoch, Renewal: m.renewal.number, At: m.Clock.Now().UnixMilli()}
		// The acknowledgment must still arrive before the sessions are in jeopardy.
		untilJeopardy := g.renewals.lastAckedSendTime + m.lease.slotLeaseLeft/2 - now
		p.Deferrable = !p.Waiting && m.Scheduling.Slack(1 /* wakeup */) == 0 &&
			m.renewal.roundTrip+2*protocol.SlotRenewalDelay(m.ElectionTimeout) < untilJeopardy
		left += interval // the link times out then
	}
	m.pollAfterLocked(min(left, interval))
	return p
}

// SlowRoundTrip returns the round-trip time to the owner if that is long, and otherwise 0. A client that only holds locks
// sends no batches, so its renewals count too, less the time that bundling may have added. One slow renewal may have met a stall,
// so it takes two.
func (m *SlotManager) SlowRoundTrip() time.Duration {
	ofBatches := m.Load.gate.RoundTripOf(m.Load.lane)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return max(ofBatches, min(m.renewal.roundTrip, m.renewal.previousRoundTrip)-2*protocol.SlotRenewalDelay(m.ElectionTimeout))
}
