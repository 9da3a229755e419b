package session

import (
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// A leasePolicy decides how long the local lease of a session lasts, and when it is renewed. The local lease is the time
// for which this process may use its locks without another renewal. The caller of each method must hold Manager.Mu.
//
// ttlLease is the policy for Raft-replicated locks. A SlotManager, the client of one slot (a shard of the in-memory
// fast tier), is its own policy.
type leasePolicy interface {
	// leaseLengthLocked returns the length of the local lease, counted from the last acknowledged renewal.
	leaseLengthLocked(ttl time.Duration) time.Duration
	// renewalTTLLocked returns the TTL that sets the renewal interval, given the shortest TTL of this process's
	// sessions in a Raft group.
	renewalTTLLocked(shortest time.Duration) time.Duration
	// prepareBatchLocked is called before each attempt to send a batch of commands. It returns the sequence number of
	// the renewal to send with the batch, or 0 for none, and the wall clock in Unix milliseconds.
	prepareBatchLocked(g *Group, b *batch) (renewal uint64, at int64)
	// onRenewalLocked extends the local leases after a renewal was acknowledged. slotLeaseLeft bounds them in the fast
	// tier: it is how long the serving replica still owns the slot (partition). ttlLease ignores it.
	onRenewalLocked(g *Group, slotLeaseLeft time.Duration)
	// onSnapshotLocked is called with the last applied renewal that a snapshot shows.
	onSnapshotLocked(g *Group, renewal uint64)

	// beforeSessionOpenLocked is called before the command that opens a session is enqueued.
	beforeSessionOpenLocked(g *Group)
	// logJeopardyLocked is called when half of a session's local lease has passed without a renewal.
	logJeopardyLocked(s *Session, until time.Time)
	// expiryCauseLocked explains why the local lease of s has run out.
	expiryCauseLocked(s *Session) error
	// stopTimersLocked stops the policy's timers when the manager fails or closes.
	stopTimersLocked()
}

// ttlLease derives the local lease from the session's TTL alone: it is 0.7 TTL, which sessions.Trust computes. Every
// batch is a renewal.
type ttlLease struct{}

func (ttlLease) leaseLengthLocked(ttl time.Duration) time.Duration     { return sessions.Trust(ttl) }
func (ttlLease) renewalTTLLocked(shortest time.Duration) time.Duration { return shortest }
func (ttlLease) onSnapshotLocked(g *Group, renewal uint64)             { g.ackRenewalLocked(renewal) }
func (ttlLease) beforeSessionOpenLocked(*Group)                        {}
func (ttlLease) stopTimersLocked()                                     {}
func (ttlLease) expiryCauseLocked(s *Session) error                    { return s.manager.OutageError() }

func (ttlLease) prepareBatchLocked(g *Group, _ *batch) (renewal uint64, at int64) {
	return g.nextRenewalLocked(), g.manager.Clock.Now().UnixMilli()
}

// extendIntervalPerSession sets the minimum time between two renewals that extend the local leases. It is multiplied by
// the number of sessions.
const extendIntervalPerSession = 2 * time.Microsecond

// onRenewalLocked extends the local leases. It skips renewals that follow each other closely, or a process with
// thousands of sessions would visit all of them for each batch. That only shortens the local lease, by at most a
// twentieth of an election timeout.
func (ttlLease) onRenewalLocked(g *Group, _ time.Duration) {
	renewals := &g.renewals
	if renewals.lastAckedSendTime < renewals.skipSentBefore {
		return
	}
	renewals.skipSentBefore = renewals.lastAckedSendTime
	if g.extendLeasesLocked() { // the next renewal may be skipped
		renewals.skipSentBefore += min(time.Duration(len(g.sessions))*extendIntervalPerSession, g.manager.ElectionTimeout/20)
	}
}

func (ttlLease) logJeopardyLocked(s *Session, until time.Time) {
	s.manager.Log.Log(s.manager.Ctx, s.levelOfLoss(), "session in jeopardy: no renewal succeeds", "session", s.id.String(), "until", until)
}
