package session

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file is the leasePolicy of a SlotManager. The owner of a slot of the fast tier holds the slot under a lease of its
// own, and each acknowledgement says how much of that is left. The client's local lease is chained to it: it ends first,
// so the client has stopped before the next owner can grant anything. The argument is in docs/design/fast-tier.md.

// A chainedLease holds what a SlotManager knows about the owner's lease and about its own last renewal.
type chainedLease struct {
	limit time.Duration // how long the owner's lease certainly lasts, from the last acknowledged renewal

	// When a batch last carried a renewal. The wall clock is slow to read, so batches in between extrapolate it.
	stampedAge  time.Duration // by Env.Age
	stampedWall int64         // in Unix milliseconds
}

func (m *SlotManager) durationLocked(ttl time.Duration) time.Duration {
	return min(sessions.Trust(ttl), m.lease.limit)
}

// renewalTTLLocked treats the owner's limit as the local lease of a session with a shorter TTL.
func (m *SlotManager) renewalTTLLocked(shortest time.Duration) time.Duration {
	if m.lease.limit > 0 {
		return min(shortest, m.lease.limit*5/4)
	}
	return shortest
}

// stampLocked ends dormancy. Batches to a slot are so frequent that only some carry a renewal.
func (m *SlotManager) stampLocked(g *Group, b *batch) (renewal uint64, at int64) {
	m.wakeLocked()
	for i := range b.commands {
		if c := &b.commands[i]; c.Op == wire.Acquire { // an owner in this process skips the decoder, which sets this
			c.Lock = lockfsm.Hash(c.Name)
		}
	}
	l := &m.lease
	if b.createdAt-l.stampedAge >= l.limit/8 || l.stampedWall == 0 || m.dormancy.needsRenewal {
		l.stampedAge, l.stampedWall, renewal = b.createdAt, m.Clock.Now().UnixMilli(), g.nextRenewalLocked()
	}
	return renewal, l.stampedWall + int64((b.createdAt-l.stampedAge)/time.Millisecond)
}

func (m *SlotManager) renewedLocked(g *Group, limit time.Duration) {
	m.lease.limit = DiscountDrift(limit)
	g.extendAllLocked()
	m.resumeSessionsLocked()
}

// restoredLocked ignores the renewal, since a snapshot has no limit for it. The owner acknowledges it in a notice.
func (m *SlotManager) restoredLocked(*Group, uint64) {}

// jeopardyLocked logs nothing, since a chained lease shrinks in many small steps.
func (m *SlotManager) jeopardyLocked(*Session, time.Time) {}

func (m *SlotManager) expiryCauseLocked() error {
	if m.lease.limit > m.ElectionTimeout { // otherwise the owner has reported that it was about to lose the slot
		return ownerLost{}
	}
	return m.LastOutage()
}

// ownerLost is the ErrNoQuorum of a fast-tier lock, which depends on a single replica: the owner of its slot.
type ownerLost struct{}

func (ownerLost) Error() string {
	return "the replica that granted it was lost or cannot be reached, and a fast lock is lost with it: acquire it again, " +
		"or use a name without \"" + shard.FastPrefix + "\" if the lock must outlast a replica"
}

func (ownerLost) Unwrap() error { return errs.ErrNoQuorum }
