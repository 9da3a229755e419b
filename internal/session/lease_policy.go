package session

import (
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// A leasePolicy decides how long the local lease of a session lasts, and when it is renewed. The local lease is the time
// for which this process may use its locks without another renewal. The caller of each method must hold Env.Mu.
//
// ttlLease is the policy of the strict tier. A SlotManager has its own.
type leasePolicy interface {
	// durationLocked returns the length of the local lease, counted from the last acknowledged renewal.
	durationLocked(ttl time.Duration) time.Duration
	// renewalTTLLocked returns the TTL that sets the renewal interval, given the shortest TTL in a group.
	renewalTTLLocked(shortest time.Duration) time.Duration
	// pauseRenewalsLocked reports whether renewLoop should exit. The policy must then restart it when it is needed.
	pauseRenewalsLocked() bool

	// stampLocked is called before each attempt to send a batch. It returns the number of the renewal that the batch
	// carries, or 0, and the wall clock in Unix milliseconds.
	stampLocked(g *Group, b *batch) (renewal uint64, at int64)
	// renewedLocked extends the local leases after a renewal was acknowledged. limit is the longest lease that the
	// acknowledgement allows, if it states one.
	renewedLocked(g *Group, limit time.Duration)
	// restoredLocked is called with the last applied renewal that a snapshot shows.
	restoredLocked(g *Group, renewal uint64)

	// openingLocked is called before the command that opens a session is enqueued.
	openingLocked(g *Group)
	// grantedLocked is called for each grant, before its caller wakes.
	grantedLocked(s *Session)
	// jeopardyLocked is called when half of a session's local lease has passed without a renewal.
	jeopardyLocked(s *Session, until time.Time)
	// expiryCauseLocked explains why a local lease has run out.
	expiryCauseLocked() error
	// stopLocked stops the policy's timers when the manager fails or closes.
	stopLocked()
}

// ttlLease derives the local lease from the session's TTL alone. Every batch is a renewal.
type ttlLease struct{ manager *Manager }

func (ttlLease) durationLocked(ttl time.Duration) time.Duration        { return sessions.Trust(ttl) }
func (ttlLease) renewalTTLLocked(shortest time.Duration) time.Duration { return shortest }
func (ttlLease) pauseRenewalsLocked() bool                             { return false }
func (ttlLease) restoredLocked(g *Group, renewal uint64)               { g.heartbeat.ack(renewal) }
func (ttlLease) openingLocked(*Group)                                  {}
func (ttlLease) grantedLocked(*Session)                                {}
func (ttlLease) stopLocked()                                           {}
func (l ttlLease) expiryCauseLocked() error                            { return l.manager.LastOutage() }

func (l ttlLease) stampLocked(g *Group, _ *batch) (renewal uint64, at int64) {
	return g.nextRenewalLocked(), l.manager.Clock.Now().UnixMilli()
}

// extendGap is the least gain in lease time, per session, that is worth a pass over all sessions.
const extendGap = 2 * time.Microsecond

// renewedLocked skips renewals that follow each other closely, or a process with thousands of sessions would visit all of
// them for each batch. That only shortens the local lease, by at most a twentieth of an election timeout.
func (l ttlLease) renewedLocked(g *Group, _ time.Duration) {
	h := &g.heartbeat
	if h.ackedSentAt < h.extendFrom {
		return
	}
	if h.extendFrom = h.ackedSentAt; g.extendAllLocked() {
		h.extendFrom += min(time.Duration(len(g.sessions))*extendGap, l.manager.ElectionTimeout/20)
	}
}

func (l ttlLease) jeopardyLocked(s *Session, until time.Time) {
	l.manager.Log.Warn("session in jeopardy: no renewal succeeds", "session", s.id.String(), "until", until)
}
