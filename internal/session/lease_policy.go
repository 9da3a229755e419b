package session

import (
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// A leasePolicy decides how long the local lease of a session lasts, and when it is renewed. The local lease is the time
// for which this process may use its locks without another renewal. The caller of each method must hold Env.Mu.
//
// ttlLease is the policy for Raft-replicated locks. A SlotManager, the client of one partition of the in-memory fast
// tier, is its own policy.
type leasePolicy interface {
	// durationLocked returns the length of the local lease, counted from the last acknowledged renewal.
	durationLocked(ttl time.Duration) time.Duration
	// renewalTTLLocked returns the TTL that sets the renewal interval, given the shortest TTL in a group.
	renewalTTLLocked(shortest time.Duration) time.Duration
	// pauseRenewalsLocked reports whether renewLoop should exit. The policy must then restart it when it is needed.
	pauseRenewalsLocked() bool

	// prepareBatchLocked returns the number of the renewal that a batch carries, or 0, and the wall clock in Unix
	// milliseconds. It is called before each attempt to send the batch.
	prepareBatchLocked(g *Group, b *batch) (renewal uint64, at int64)
	// renewedLocked extends the local leases after a renewal was acknowledged. ownerRemaining is how long the replica
	// that serves a fast-tier partition still owns it, which bounds the local leases. ttlLease ignores it.
	renewedLocked(g *Group, ownerRemaining time.Duration)
	// snapshotRenewalLocked is called with the last applied renewal that a snapshot shows.
	snapshotRenewalLocked(g *Group, renewal uint64)

	// openingLocked is called before the command that opens a session is enqueued.
	openingLocked(g *Group)
	// grantedLocked is called for each grant, before its caller wakes.
	grantedLocked(s *Session)
	// jeopardyLocked is called when half of a session's local lease has passed without a renewal.
	jeopardyLocked(s *Session, until time.Time)
	// expiryCauseLocked explains why the local lease of s has run out.
	expiryCauseLocked(s *Session) error
	// stopLocked stops the policy's timers when the manager fails or closes.
	stopLocked()
}

// ttlLease derives the local lease from the session's TTL alone: it is 0.7 TTL (sessions.Trust). Every batch is a
// renewal.
type ttlLease struct{}

func (ttlLease) durationLocked(ttl time.Duration) time.Duration        { return sessions.Trust(ttl) }
func (ttlLease) renewalTTLLocked(shortest time.Duration) time.Duration { return shortest }
func (ttlLease) pauseRenewalsLocked() bool                             { return false }
func (ttlLease) snapshotRenewalLocked(g *Group, renewal uint64)        { g.heartbeat.ack(renewal) }
func (ttlLease) openingLocked(*Group)                                  {}
func (ttlLease) grantedLocked(*Session)                                {}
func (ttlLease) stopLocked()                                           {}
func (ttlLease) expiryCauseLocked(s *Session) error                    { return s.manager.LastOutage() }

func (ttlLease) prepareBatchLocked(g *Group, _ *batch) (renewal uint64, at int64) {
	return g.nextRenewalLocked(), g.manager.Clock.Now().UnixMilli()
}

// extendIntervalPerSession times the number of sessions is the minimum time between two renewals that extend the local
// leases.
const extendIntervalPerSession = 2 * time.Microsecond

// renewedLocked extends the local leases. It skips renewals that follow each other closely, or a process with thousands
// of sessions would visit all of them for each batch. That only shortens the local lease, by at most a twentieth of an
// election timeout.
func (ttlLease) renewedLocked(g *Group, _ time.Duration) {
	h := &g.heartbeat
	if h.ackedSentAt < h.extendFrom {
		return
	}
	if h.extendFrom = h.ackedSentAt; g.extendAllLocked() {
		h.extendFrom += min(time.Duration(len(g.sessions))*extendIntervalPerSession, g.manager.ElectionTimeout/20)
	}
}

func (ttlLease) jeopardyLocked(s *Session, until time.Time) {
	s.manager.Log.Warn("session in jeopardy: no renewal succeeds", "session", s.id.String(), "until", until)
}
