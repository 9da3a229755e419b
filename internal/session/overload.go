package session

import (
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file tells a client whether its cluster is overloaded. A late renewal alone is no sign of that, since an election, a
// frozen replica and a stalled network delay renewals too. See "Yielding to renewals" in docs/design/clients.md.

// memoryInElectionTimeouts is how long a sign counts. Queues come and go within one overload.
const memoryInElectionTimeouts = 4

// overloadSigns are what a client knows of an overload. They are written with Manager.Mu held, and read without it.
type overloadSigns struct {
	replicaStarved atomic.Bool  // the linked replica said so in its last welcome or acknowledgment
	crowded        atomic.Bool  // the last acknowledgment said that the cluster has many clients
	overrunAt      atomic.Int64 // the uptime of the last acknowledgment that said both, or 0
	sawQueueing    atomic.Bool  // there was a sign of queueing shortly before the last acknowledgment
	queueingAt     atomic.Int64 // the uptime of the last acknowledgment with such a sign, or 0
	slowRenewal    atomic.Bool  // the last acknowledged renewal was late
	pathTime       atomic.Int64 // the shortest renewal on this link that met no queue, or 0
	lastSeenAt     atomic.Int64 // the uptime of the last renewal that was acknowledged during an overload, or 0
}

// isClient reports whether this manager serves the strict tier of a client. No other manager watches for an overload.
func (c *LoadControl) isClient() bool { return c.isReplicaSlow != nil }

// isRecent reports whether an uptime is less than the given number of election timeouts ago. An uptime of 0 means never.
func (c *LoadControl) isRecent(uptime *atomic.Int64, electionTimeouts time.Duration) bool {
	at := time.Duration(uptime.Load())
	return at != 0 && c.Uptime() < at+electionTimeouts*c.ElectionTimeout
}

// isReplicaOverrun reports whether the linked replica has lately been starved, in a cluster with many clients.
func (c *LoadControl) isReplicaOverrun() bool {
	return c.isRecent(&c.signs.overrunAt, memoryInElectionTimeouts)
}

// lateAfter returns how long a renewal may take before it is late, not counting the time that a replica holds it back.
func (c *LoadControl) lateAfter() time.Duration {
	allowance := c.ElectionTimeout / 4
	if c.isReplicaOverrun() {
		allowance /= 2
	}
	return time.Duration(c.signs.pathTime.Load()) + allowance
}

// IsRenewalLate reports whether any group's renewal is outstanding and late. It takes no lock.
func (c *LoadControl) IsRenewalLate() bool {
	for _, g := range c.manager.groups {
		if due := g.renewals.dueAt.Load(); due != 0 && c.LeaseClock() > time.Duration(due)+c.lateAfter() {
			return true
		}
	}
	return false
}

// RecordWelcome is called for each new main link. isStarved is what its replica says of itself.
func (c *LoadControl) RecordWelcome(isStarved bool) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.signs.replicaStarved.Store(isStarved)
	c.signs.pathTime.Store(0)
}

// recordReplicaLoadLocked is called before recordRenewalLocked, with what the acknowledgment says of its replica.
func (c *LoadControl) recordReplicaLoadLocked(load protocol.ReplicaLoad) {
	c.signs.replicaStarved.Store(load.IsStarved)
	c.signs.crowded.Store(load.IsCrowded)
	if load.IsStarved && load.IsCrowded {
		c.signs.overrunAt.Store(int64(c.Uptime()))
	}
}

// recordRenewalLocked is called when a client's renewal is acknowledged. It took the given time, of which the replica may have
// held it back for up to heldBack. The result is by how much the cluster is late, or 0.
func (c *LoadControl) recordRenewalLocked(took, heldBack time.Duration) (lateBy time.Duration) {
	s := &c.signs
	if s.replicaStarved.Load() || c.gate.HasQueued() {
		s.queueingAt.Store(int64(c.Uptime()))
	}
	s.sawQueueing.Store(c.isRecent(&s.queueingAt, memoryInElectionTimeouts))
	longestQueueing := c.gate.TakeLongestQueueing()
	pathTime := time.Duration(s.pathTime.Load())
	metNoQueue := !c.LacksCPU() && !c.WasOverloaded()
	isShortest := pathTime == 0 || took < pathTime
	if metNoQueue && isShortest {
		s.pathTime.Store(int64(max(took, 1)))
	}
	if s.replicaStarved.Load() && c.WasOverloaded() { // a starved replica holds little back
		heldBack = 0
	}
	// The overloaded replica may be the owner of a slot. Its own clients would otherwise be the only ones that yield.
	delay := max(took-heldBack, longestQueueing)
	if s.crowded.Load() { // one renewal may have been lucky in this process's run queue, which the clients of a process share
		delay = max(delay, c.Scheduling.Slack(4 /* wakeups */))
	}
	lateBy = max(delay-c.lateAfter(), 0)
	s.slowRenewal.Store(lateBy > 0)
	if c.IsOverloaded() {
		s.lastSeenAt.Store(int64(c.Uptime()))
	}
	// Otherwise the calls that have waited would all be sent at once, and begin the next overload.
	c.gate.ForceTurns(c.wasOverloadedWithin(memoryInElectionTimeouts))
	return lateBy
}

// LacksCPU reports whether work has lately been seen to wait for a processor, in this process or at a replica. It takes no lock.
func (c *LoadControl) LacksCPU() bool {
	atReplicas := c.signs.replicaStarved.Load() || c.signs.sawQueueing.Load() || c.gate.HasQueued()
	return atReplicas || c.Scheduling.Slack(1 /* wakeup */) > 0
}

// IsOverloaded reports whether this client's renewals are late for lack of processor time. It takes no lock, and is always
// false in a replica.
func (c *LoadControl) IsOverloaded() bool {
	return c.isClient() && c.LacksCPU() && (c.signs.slowRenewal.Load() || c.IsRenewalLate())
}

// WasOverloaded is like IsOverloaded, but stays true while the work that was put off is being done.
func (c *LoadControl) WasOverloaded() bool {
	return c.wasOverloadedWithin(10 /* election timeouts */)
}

func (c *LoadControl) wasOverloadedWithin(electionTimeouts time.Duration) bool {
	return c.IsOverloaded() || c.isRecent(&c.signs.lastSeenAt, electionTimeouts)
}

// SeemsOverloaded is like IsOverloaded, but needs no report: it is also true while the replica is slow to answer a ping. It may
// send a ping. The caller must not hold Manager.Mu.
func (c *LoadControl) SeemsOverloaded() bool {
	return c.isClient() && (c.IsOverloaded() || c.isReplicaSlow())
}
