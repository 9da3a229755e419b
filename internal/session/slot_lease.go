package session

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file is the leasePolicy of a SlotManager. A slot is a partition of the fast tier's lock names, which one
// replica, its owner, serves from memory. The owner holds the slot under a lease of its own, and says how much of it is
// left when it acknowledges a renewal. The client's local lease (the time for which it may use its locks) is chained to
// the owner's: it ends first, so the client has stopped before the next owner can grant anything. The argument is in
// docs/design/fast-tier.md.

// A chainedLease holds what a SlotManager knows about the owner's lease and about its own last renewal.
type chainedLease struct {
	slotLeaseLeft time.Duration // how long the owner's lease certainly lasts, from the last acknowledged renewal

	// The time of the last renewal that was sent along with a batch of commands. The wall clock is slow to read, so the
	// timestamps of the batches in between are extrapolated from this pair.
	renewalUptime    time.Duration // as the node's uptime
	renewalUnixMilli int64         // in Unix milliseconds
}

// leaseLengthLocked returns the length of the local lease: the usual 0.7 TTL, which sessions.Trust computes, but no
// more than the owner's remaining lease.
func (m *SlotManager) leaseLengthLocked(ttl time.Duration) time.Duration {
	return min(sessions.Trust(ttl), m.lease.slotLeaseLeft)
}

// renewalTTLLocked returns the TTL from which the caller computes the renewal interval. The cluster expires a session
// 4/5 of a TTL after its last renewal (sessions.Lease), and the interval is chosen to meet that deadline. In a slot,
// renewals must also arrive before the owner's lease ends. So the result is capped at an artificial TTL, 5/4 of the
// owner's remaining lease, whose deadline falls exactly at the end of that lease.
func (m *SlotManager) renewalTTLLocked(shortestTTL time.Duration) time.Duration {
	if m.lease.slotLeaseLeft > 0 {
		return min(shortestTTL, m.lease.slotLeaseLeft*5/4)
	}
	return min(shortestTTL, limits.MinTTLElectionTimeouts*m.ElectionTimeout) // the owner's
}

// prepareBatchLocked returns the number of the renewal that a batch carries, or 0, and the wall clock in Unix
// milliseconds. Batches to a slot are so frequent that only some carry a renewal: one per eighth of the owner's
// remaining lease. It also wakes a dormant client (one that has paused its renewals while idle).
func (m *SlotManager) prepareBatchLocked(g *Group, b *batch) (renewal uint64, at int64) {
	m.wakeLocked()
	// The decoder normally fills in NameHash, but commands for an owner in this process are never encoded and decoded.
	for i := range b.commands {
		if c := &b.commands[i]; c.Op == wire.Acquire {
			c.NameHash = lockfsm.Hash(c.Name)
		}
	}
	l := &m.lease
	if b.createdAt-l.renewalUptime >= l.slotLeaseLeft/8 || l.renewalUnixMilli == 0 || m.dormancy.needsRenewal {
		l.renewalUptime, l.renewalUnixMilli, renewal = b.createdAt, m.Clock.Now().UnixMilli(), g.nextRenewalLocked()
	}
	return renewal, l.renewalUnixMilli + int64((b.createdAt-l.renewalUptime)/time.Millisecond)
}

// onRenewalLocked records the owner's remaining lease, less a margin for clock drift, and extends the local leases.
// Sessions that were dormant can then expire again.
func (m *SlotManager) onRenewalLocked(g *Group, slotLeaseLeft time.Duration) {
	m.lease.slotLeaseLeft = DiscountDrift(slotLeaseLeft)
	g.extendLeasesLocked()
	m.resumeSessionExpiryLocked()
	now := m.LeaseClock()
	m.renewal.previousRoundTrip, m.renewal.roundTrip = m.renewal.roundTrip, now-g.renewals.lastAckedSendTime
	left, interval := m.untilRenewalLocked(now)
	m.pollAfterLocked(min(left, interval))
	for _, s := range g.sessions { // each timer would otherwise fire once per renewal
		if s.state == sessionOpen && !s.dormant {
			s.timer.Reset(max(m.nextLeaseCheck(s.Session), time.Millisecond))
		}
	}
}

// onSnapshotLocked ignores the renewal that a snapshot shows, since a snapshot does not say how much of the owner's
// lease is left. The owner acknowledges the renewal separately.
func (m *SlotManager) onSnapshotLocked(*Group, uint64) {}

// logJeopardyLocked is called when half of a local lease has passed without a renewal. It logs nothing: a chained lease
// shrinks in many small steps, so the warning would be too frequent.
func (m *SlotManager) logJeopardyLocked(*Session, time.Time) {}

// expiryCauseLocked explains why a local lease has run out. If the owner last reported plenty of its own lease left, it
// has become unreachable. Otherwise it was about to lose the slot, which points to a cluster without a quorum.
func (m *SlotManager) expiryCauseLocked(*Session) error {
	if m.lease.slotLeaseLeft > m.ElectionTimeout {
		return ownerUnreachableError{}
	}
	return m.OutageError()
}

// ownerUnreachableError is the ErrNoQuorum of a fast-tier lock, which depends on a single replica: the owner of its
// slot.
type ownerUnreachableError struct{}

func (ownerUnreachableError) Error() string {
	return "the replica that granted this fast lock is down or unreachable, or could not renew its own lease, " +
		"and a fast lock is not replicated: acquire the lock again, or use a name without \"" + shard.FastPrefix + "\" if the lock must outlast a replica"
}

func (ownerUnreachableError) Unwrap() error { return errs.ErrNoQuorum }
