package admission

import (
	"sync/atomic"
	"time"
)

// congestedPart is the part of an election timeout by which round trips must exceed the fastest.
const congestedPart = 20

// staleElections is after how many election timeouts without a round trip the last ones say nothing: there was an outage, or a
// pause of the program.
const staleElections = 4

// A lane leads to the strict tier or to one slot. Each has its own baseline, since a disk or a distant owner slows one lane
// without any overload. The gate's mutex guards every change.
type lane struct {
	tier    *congestion
	fastest time.Duration // of recent round trips
	known   bool          // there was one
}

// congestion is by how much the round trips of a tier exceed their lanes' baselines. The slots share one, since a client calls
// each of them too seldom to notice an overload in time.
type congestion struct {
	active   atomic.Bool
	last     time.Duration // the latest excess
	average  time.Duration
	observed time.Duration // when, as Env.Age counts
}

func (l *lane) observe(now, took, election time.Duration) {
	if !l.known {
		l.fastest, l.known = took, true
		return
	}
	l.fastest = min(l.fastest+l.fastest/1024, took)
	c, excess, threshold := l.tier, took-l.fastest, election/congestedPart
	if c.active.Load() { // one quick answer does not end an overload
		c.average += (min(excess, 2*c.average) - c.average) / 4
		threshold /= 2
	} else {
		c.average = min(excess, c.last) // one alone may have met an election
	}
	c.last, c.observed = excess, now
	c.active.Store(c.average >= threshold)
}

func (l *lane) congested() bool { return l.tier.active.Load() }

// trip returns the average round trip.
func (l *lane) trip() time.Duration { return l.fastest + l.tier.average }

// expected returns how long the next round trip is expected to take.
func (l *lane) expected(election time.Duration) time.Duration {
	if l.tier.lasts(election) {
		return l.trip()
	}
	return l.fastest + min(l.tier.last, l.tier.average)
}

func (c *congestion) stale(now, election time.Duration) bool {
	return now-c.observed > staleElections*election
}

func (c *congestion) reset() {
	c.last = 0
	c.active.Store(false)
}

// lasts reports whether both the latest round trip and the average show it.
func (c *congestion) lasts(election time.Duration) bool {
	return min(c.last, c.average) >= election/congestedPart
}
