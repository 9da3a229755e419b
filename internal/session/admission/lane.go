package admission

import (
	"sync/atomic"
	"time"
)

// A tier is congested when its round-trip times (RTTs) exceed the baseline by the election timeout divided by
// congestionDivisor.
const congestionDivisor = 20

// staleElectionTimeouts is the number of election timeouts without an RTT sample after which the earlier samples are ignored.
// Such a gap means an outage or an idle application.
const staleElectionTimeouts = 4

// A lane is a client's path to the strict (Raft-replicated) tier or to one slot (partition) of the in-memory fast tier.
// Each lane has its own baseline RTT, because a slow disk or a distant slot owner slows one lane without any overload.
// Changes require Gate.mu.
type lane struct {
	tier        *congestion
	minRTT      time.Duration // baseline: the lowest recent RTT
	hasBaseline bool          // whether minRTT has been set
}

// congestion tracks the excess of a tier's RTTs over the baselines of its lanes. All slots share one congestion value,
// because a client calls each slot too rarely to detect an overload in time.
type congestion struct {
	active     atomic.Bool   // whether the tier is congested
	last       time.Duration // the latest excess
	average    time.Duration // moving average of the excess
	observedAt time.Duration // time of the latest sample, in terms of Env.Uptime
}

// observe records an RTT sample and updates the tier's congestion state.
func (l *lane) observe(now, rtt, electionTimeout time.Duration) {
	if !l.hasBaseline {
		l.minRTT, l.hasBaseline = rtt, true
		return
	}
	l.minRTT = min(l.minRTT+l.minRTT/1024, rtt) // creeps up, so that an old minimum is forgotten
	c, excess, threshold := l.tier, rtt-l.minRTT, electionTimeout/congestionDivisor
	if c.active.Load() { // a single fast response does not end an overload
		c.average += (min(excess, 2*c.average) - c.average) / 4
		threshold /= 2
	} else {
		c.average = min(excess, c.last) // require two slow samples, because a single one may be due to an election
	}
	c.last, c.observedAt = excess, now
	c.active.Store(c.average >= threshold)
}

func (l *lane) congested() bool { return l.tier.active.Load() }

// averageRTT returns the lane's baseline plus the tier's average excess.
func (l *lane) averageRTT() time.Duration { return l.minRTT + l.tier.average }

// expectedRTT predicts the duration of the next round trip.
func (l *lane) expectedRTT(electionTimeout time.Duration) time.Duration {
	if l.tier.sustained(electionTimeout) {
		return l.averageRTT()
	}
	return l.minRTT + min(l.tier.last, l.tier.average)
}

func (c *congestion) stale(now, electionTimeout time.Duration) bool {
	return now-c.observedAt > staleElectionTimeouts*electionTimeout
}

func (c *congestion) reset() {
	c.last = 0
	c.active.Store(false)
}

// sustained reports whether both the latest and the average excess indicate congestion.
func (c *congestion) sustained(electionTimeout time.Duration) bool {
	return min(c.last, c.average) >= electionTimeout/congestionDivisor
}
