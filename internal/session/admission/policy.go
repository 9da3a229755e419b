package admission

import "time"

// This file decides when an overloaded client sends. A late renewal alone is no sign of an overload, since an election, a
// frozen replica and a stalled network delay renewals too. See "Yielding to renewals" in docs/design/clients.md.

// These durations are in election timeouts.
const (
	// signMemory is how long a sign of an overload counts. Queues come and go within one overload.
	signMemory = 4
	// backlogTime is how long the work may take that an overload has put off.
	backlogTime = 10
	// maxRest limits a rest.
	maxRest = 10
	// batchPatience is how long a batch may wait in the queues of an overloaded cluster before it is repeated.
	batchPatience = 4
)

// CPUWaitsPerRenewal is how many times a process typically waits for a CPU between sending a renewal and seeing it applied.
const CPUWaitsPerRenewal = 4

// A Policy decides whether a client may send new work. It takes in what the client observes, and reads no clock. The
// caller does the locking and the waiting. All times are readings of one clock, and a time of 0 means never.
type Policy struct {
	electionTimeout time.Duration

	replicaIsStarved bool          // the linked replica said so in its last welcome or acknowledgment
	isCrowded        bool          // the last acknowledgment said that the cluster has many clients
	overrunAt        time.Duration // the last acknowledgment that said both

	sawQueueing bool          // there was a sign of queueing shortly before the last acknowledgment
	queueingAt  time.Duration // the last acknowledgment with such a sign

	pathTime       time.Duration // the duration of the shortest renewal on this link that met no queue, or 0
	renewalWasLate bool          // the last acknowledged renewal
	overloadedAt   time.Duration // the last renewal that was acknowledged during an overload

	restUntil  time.Duration // see restAfter
	releasedAt time.Duration // the last acknowledgment that released the acquires, or the start of the client
}

// NewPolicy returns the policy of a client that starts now, and has observed nothing yet.
func NewPolicy(electionTimeout, now time.Duration) Policy {
	return Policy{electionTimeout: electionTimeout, releasedAt: now}
}

// An Observation is what a client sees at one moment.
type Observation struct {
	Now             time.Duration
	RenewalDueAt    time.Duration // from when no replica holds back the oldest unacknowledged renewal, or 0 if there is none
	SchedulingDelay time.Duration // of this process; 0 unless it is starved
	BatchHasQueued  bool          // see Gate.HasQueued
}

// A Renewal describes a renewal that was just acknowledged.
type Renewal struct {
	Took            time.Duration
	HeldBack        time.Duration // for how much of that time the replica may have held it back
	LongestQueueing time.Duration // of a batch, since the previous renewal
}

// A Release says which of the waiting work may go on after a renewal.
type Release int

const (
	ReleaseNothing  Release = iota
	ReleaseAcquires         // and one handshake with a slot
	ReleaseAll              // the overload has ended
)

// RecordWelcome takes in a new link. isStarved is what its replica says of itself.
func (p *Policy) RecordWelcome(isStarved bool) {
	p.replicaIsStarved = isStarved
	p.pathTime = 0
}

// RecordReplicaLoad takes in what the acknowledgment of a renewal says of its replica. It precedes RecordRenewal.
func (p *Policy) RecordReplicaLoad(now time.Duration, isStarved, isCrowded bool) {
	p.replicaIsStarved = isStarved
	p.isCrowded = isCrowded
	if isStarved && isCrowded {
		p.overrunAt = now
	}
}

// RecordRenewal takes in an acknowledged renewal. jitter returns a random duration around its argument.
func (p *Policy) RecordRenewal(o Observation, r Renewal, jitter func(time.Duration) time.Duration) Release {
	if p.replicaIsStarved || o.BatchHasQueued {
		p.queueingAt = o.Now
	}
	p.sawQueueing = p.isRecent(o.Now, p.queueingAt, signMemory)

	metNoQueue := !p.LacksCPU(o) && !p.WasOverloaded(o)
	isShortest := p.pathTime == 0 || r.Took < p.pathTime
	if metNoQueue && isShortest {
		p.pathTime = max(r.Took, 1)
	}

	lateBy := max(p.delayOf(o, r)-p.lateAfter(o.Now), 0)
	p.renewalWasLate = lateBy > 0
	rest := p.restAfter(o.Now, lateBy)
	if rest > 0 { // all clients see the same delay, and must not return together
		rest = jitter(rest)
	}

	if !p.IsOverloaded(o) {
		p.restUntil = 0
		p.releasedAt = o.Now
		return ReleaseAll
	}
	p.overloadedAt = o.Now
	if p.RestLeft(o.Now) > 0 { // a faster renewal shortens the rest
		p.restUntil = min(p.restUntil, o.Now+rest)
		return ReleaseNothing
	}
	p.restUntil = o.Now + rest
	if p.othersAwaitRenewal(o.Now, r) {
		return ReleaseNothing
	}
	p.releasedAt = o.Now
	return ReleaseAcquires
}

// delayOf returns the delay of the cluster that a renewal shows.
func (p *Policy) delayOf(o Observation, r Renewal) time.Duration {
	delay := r.Took - r.HeldBack
	if p.replicaIsStarved && p.WasOverloaded(o) { // a starved replica holds little back
		delay = r.Took
	}
	// The overloaded replica may be the owner of a slot. Its own clients would otherwise be the only ones that yield.
	delay = max(delay, r.LongestQueueing)
	if p.isCrowded { // one renewal may have been lucky in this process's run queue, which the clients of a process share
		delay = max(delay, CPUWaitsPerRenewal*o.SchedulingDelay)
	}
	return delay
}

// lateAfter returns how long a renewal may take before it is late, not counting the time that a replica holds it back.
func (p *Policy) lateAfter(now time.Duration) time.Duration {
	allowance := p.electionTimeout / 4
	if p.isReplicaOverrun(now) {
		allowance /= 2
	}
	return p.pathTime + allowance
}

// restAfter returns how long new work waits after a renewal that an overload has made late by the given time. With a thousand
// clients, even one batch per client and round trip can be too much. The rest grows with the square of the delay, so that a mild
// overload costs little throughput.
func (p *Policy) restAfter(now, lateBy time.Duration) time.Duration {
	const factor = 8
	if !p.isCrowded {
		return 0
	}
	late := lateBy.Seconds() / p.electionTimeout.Seconds()
	if p.isReplicaOverrun(now) {
		late *= 2
	}
	return time.Duration(min(factor*late*late, maxRest) * float64(p.electionTimeout))
}

// othersAwaitRenewal reports whether the acquires must rest first. After an election, all clients are short of lease, and the
// acquires of the first clients to be renewed would delay the renewals of the others.
func (p *Policy) othersAwaitRenewal(now time.Duration, r Renewal) bool {
	hasWaitedLong := now-p.releasedAt >= maxRest*p.electionTimeout
	return p.isReplicaOverrun(now) && r.Took-r.HeldBack > p.electionTimeout && !hasWaitedLong
}

// isReplicaOverrun reports whether the linked replica has lately been starved, in a cluster with many clients.
func (p *Policy) isReplicaOverrun(now time.Duration) bool {
	return p.isRecent(now, p.overrunAt, signMemory)
}

// isRecent reports whether at is less than the given number of election timeouts ago.
func (p *Policy) isRecent(now, at, electionTimeouts time.Duration) bool {
	return at != 0 && now < at+electionTimeouts*p.electionTimeout
}

// IsRenewalLate reports whether a renewal is unacknowledged and late.
func (p *Policy) IsRenewalLate(o Observation) bool {
	return o.RenewalDueAt != 0 && o.Now > o.RenewalDueAt+p.lateAfter(o.Now)
}

// LacksCPU reports whether work has lately been seen to wait for a processor, in this process or at a replica.
func (p *Policy) LacksCPU(o Observation) bool {
	atReplicas := p.replicaIsStarved || p.sawQueueing || o.BatchHasQueued
	return atReplicas || o.SchedulingDelay > 0
}

// IsOverloaded reports whether the renewals are late for lack of processor time.
func (p *Policy) IsOverloaded(o Observation) bool {
	return p.LacksCPU(o) && (p.renewalWasLate || p.IsRenewalLate(o))
}

// WasOverloaded is like IsOverloaded, but stays true while the work that was put off is being done.
func (p *Policy) WasOverloaded(o Observation) bool {
	return p.IsOverloaded(o) || p.isRecent(o.Now, p.overloadedAt, backlogTime)
}

// SlotMayBeOverloaded reports whether a slow answer from a slot is more likely due to an overload than to a failed link. The
// owner has the fast locks of all clients, so among many it is overloaded before a renewal is late at any other replica.
func (p *Policy) SlotMayBeOverloaded(o Observation) bool {
	return p.WasOverloaded(o) || p.isCrowded && p.LacksCPU(o)
}

// overloadMayReturn is like IsOverloaded, but stays true for as long as a sign counts.
func (p *Policy) overloadMayReturn(o Observation) bool {
	return p.IsOverloaded(o) || p.isRecent(o.Now, p.overloadedAt, signMemory)
}

// RestLeft returns how long the rest still lasts, or 0.
func (p *Policy) RestLeft(now time.Duration) time.Duration { return max(p.restUntil-now, 0) }

func (p *Policy) awaitsRenewal(o Observation) bool {
	return p.RestLeft(o.Now) > 0 || p.IsRenewalLate(o)
}

// AcquiresMustWait reports whether new acquires must wait for a Release. Otherwise they would keep the replicas too busy to
// renew anybody. isReplicaSlow may send a ping, so it is called only if its result matters.
func (p *Policy) AcquiresMustWait(o Observation, isReplicaSlow func() bool) bool {
	return p.awaitsRenewal(o) && (p.IsOverloaded(o) || isReplicaSlow())
}

// HandshakeMustWait reports whether a handshake with a slot must wait for a Release. A handshake costs as much as several
// batches. isInContact tells whether the client has a link to a quorum, and is called only if its result matters.
func (p *Policy) HandshakeMustWait(o Observation, isInContact func() bool) bool {
	isWaitingForRenewal := p.IsOverloaded(o) && p.awaitsRenewal(o)
	isReconnecting := p.WasOverloaded(o) && !isInContact()
	return isWaitingForRenewal || isReconnecting
}

// SlotsTakeTurns returns the argument for Gate.ForceTurns. Without turns, the calls that have waited would all be sent at once,
// and begin the next overload.
func (p *Policy) SlotsTakeTurns(o Observation) bool { return p.overloadMayReturn(o) }

// BatchPatience returns how long a batch may go unanswered before it is repeated, or 0 if there seems to be no overload. A
// copy would only lengthen the queues. The usual reasons for a lost batch are a new leader and a new link, which cause a
// retransmission at once.
func (p *Policy) BatchPatience(o Observation, isReplicaSlow func() bool) time.Duration {
	if p.IsOverloaded(o) || isReplicaSlow() {
		return batchPatience * p.electionTimeout
	}
	return 0
}

// RenewalPatience is like BatchPatience for a renewal. It leaves time for three renewals in each local lease.
func (p *Policy) RenewalPatience(o Observation, ttl time.Duration) time.Duration {
	if p.IsOverloaded(o) {
		return ttl / 5
	}
	return 0
}

// RenewalHeadStart returns by how much a client sends a renewal early, because its acknowledgment may be slow. usual is the
// usual interval between two renewals, and roundTrip is that of the last renewals.
func (p *Policy) RenewalHeadStart(o Observation, usual, roundTrip time.Duration) time.Duration {
	longest := usual / 2
	if p.overloadMayReturn(o) { // the next renewal may take much longer than the last, or need a new link
		return longest
	}
	return min(roundTrip, longest)
}

// RenewalInterval returns the time between two renewals of any process. A process that is starved of CPU sees its renewals
// applied later, so it sends them earlier. The caller may ask for a head start for another reason, and the longer one counts.
func RenewalInterval(usual, schedulingDelay, headStart time.Duration) time.Duration {
	return max(usual-max(CPUWaitsPerRenewal*schedulingDelay, headStart), usual/4)
}
