package admission

import (
	"sync/atomic"
	"time"
)

// A tier is congested when its round-trip times (RTTs) exceed the baseline by the election timeout divided by
// congestionThresholdDivisor.
const congestionThresholdDivisor = 20

// staleElectionTimeouts is the number of election timeouts without an RTT sample after which the earlier samples are
// ignored. Such a gap means an outage or an idle application.
const staleElectionTimeouts = 4

// A lane is a client's path to the strict (Raft-replicated) tier or to one slot (partition) of the in-memory fast tier.
// Each lane has its own baseline RTT, because a slow disk or a distant slot owner slows one lane without any overload.
// The Gate that owns the lanes writes their fields only under its mutex.
type lane struct {
	congestion  *congestion   // shared by all lanes of the tier
	minRTT      time.Duration // baseline: the lowest recent RTT
	hasBaseline bool          // whether minRTT has been set

	path    Path
	moved   bool          // minRTT is that of an earlier path
	movedAt time.Duration // uptime
}

// A Path names the replicas that a lane's batches go through.
type Path struct {
	Relay  uint64 // the replica at the other end of a shared connection, or 0
	Server uint64 // the replica that answered the handshake
}

// congestion tracks the excess of a tier's RTTs over the baselines of its lanes. All slots share one congestion value,
// because a client calls each slot too rarely to detect an overload in time.
type congestion struct {
	active         atomic.Bool   // the tier is congested: slow, and a queueing delay explains that
	forced         atomic.Bool   // see Gate.ForceTurns
	slow           bool          // the excess is above the threshold, for whatever reason
	explained      time.Duration // the decaying maximum of the excess that queueing delays can explain
	slowSince      time.Duration // when the tier became slow, as the node's uptime
	confirmed      bool          // a batch that was sent after that was slow too
	lastExcess     time.Duration // the latest excess
	smoothedExcess time.Duration // while slow, a moving average; otherwise the lower of the last two excesses
	observedAt     time.Duration // time of the latest sample, as the node's uptime
}

// observe records an RTT sample and updates the tier's congestion state. At most maxExcess of it is due to queueing.
func (l *lane) observe(now, rtt, maxExcess, electionTimeout time.Duration) {
	if !l.hasBaseline || l.moved && now-rtt >= l.movedAt { // a batch from before the move has waited for the failover
		l.minRTT, l.hasBaseline, l.moved = rtt, true, false
		return
	}
	l.minRTT = min(l.minRTT+l.minRTT/1024, rtt) // creeps up, so that an old minimum is forgotten
	c, excess, threshold := l.congestion, rtt-l.minRTT, electionTimeout/congestionThresholdDivisor
	if !c.active.Load() && c.stale(now-rtt, electionTimeout) {
		c.reset()
	}
	if c.slow { // a single fast response does not end an overload
		c.smoothedExcess += (min(excess, 2*c.smoothedExcess) - c.smoothedExcess) / 4
		threshold /= 2
		c.confirmed = c.confirmed || now-rtt > c.slowSince && excess >= threshold
	} else {
		c.smoothedExcess = min(excess, c.lastExcess) // require two slow samples, because a single one may be due to an election
		c.slowSince, c.confirmed = now, false
	}
	c.lastExcess, c.observedAt = excess, now
	c.slow, c.explained = c.smoothedExcess >= threshold, max(min(excess, maxExcess), c.explained*3/4)
	c.active.Store(c.slow && c.explained >= threshold)
}

func (l *lane) congested() bool { return l.congestion.active.Load() || l.congestion.forced.Load() }

// averageRTT returns the lane's baseline plus the tier's smoothed excess.
func (l *lane) averageRTT() time.Duration { return l.minRTT + l.congestion.smoothedExcess }

// congestedRTT returns averageRTT if recent samples were slow, and otherwise 0. Timeouts must allow for that whatever
// the cause.
func (l *lane) congestedRTT(now, electionTimeout time.Duration) time.Duration {
	if !l.congestion.slow || l.congestion.stale(now, electionTimeout) {
		return 0
	}
	return l.averageRTT()
}

// predictedRTT predicts the duration of the next round trip. It is lower than averageRTT if the latest sample shows
// that the congestion is easing.
func (l *lane) predictedRTT(electionTimeout time.Duration) time.Duration {
	if l.congestion.notEasing(electionTimeout) {
		return l.averageRTT()
	}
	return l.minRTT + min(l.congestion.lastExcess, l.congestion.smoothedExcess)
}

func (c *congestion) stale(now, electionTimeout time.Duration) bool {
	return now-c.observedAt > staleElectionTimeouts*electionTimeout
}

func (c *congestion) reset() {
	c.lastExcess, c.explained, c.slow = 0, 0, false
	c.active.Store(false)
}

// notEasing reports whether both the latest and the smoothed excess indicate congestion.
func (c *congestion) notEasing(electionTimeout time.Duration) bool {
	return min(c.lastExcess, c.smoothedExcess) >= electionTimeout/congestionThresholdDivisor
}

// persists reports whether the congestion justifies rejecting calls. The slow batches that began it may have waited for
// an election or a failover that has since completed. So a later batch must have been slow too, or the current turn,
// which has lasted for turnAge.
func (c *congestion) persists(turnAge, electionTimeout time.Duration) bool {
	return c.confirmed || c.notEasing(electionTimeout) && turnAge >= electionTimeout/congestionThresholdDivisor
}
