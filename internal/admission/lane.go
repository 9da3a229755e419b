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

// A lane has the round trips to the strict tier or to one slot. Each has its own baseline, since a disk or a distant owner
// slows one lane without any overload. The gate's mutex guards every change.
type lane struct {
	congested atomic.Bool
	fastest   time.Duration // of recent round trips
	last      time.Duration // the latest one
	trip      time.Duration // their moving average
	observed  time.Duration // when, as Env.Age counts
}

func (l *lane) observe(now, took, election time.Duration) {
	if l.fastest += l.fastest / 1024; l.observed == 0 || took < l.fastest {
		l.fastest = took
	}
	threshold := election / congestedPart
	if l.congested.Load() { // one quick answer does not end an overload
		l.trip += (min(took, 2*l.trip) - l.trip) / 4
		threshold /= 2
	} else {
		l.trip = min(took, l.last) // one alone may have met an election
	}
	l.last, l.observed = took, now
	l.congested.Store(l.trip-l.fastest >= threshold)
}

func (l *lane) stale(now, election time.Duration) bool {
	return now-l.observed > staleElections*election
}

func (l *lane) reset() {
	l.last = 0
	l.congested.Store(false)
}

// stillSlow reports whether both the latest round trip and the average show congestion.
func (l *lane) stillSlow(election time.Duration) bool {
	return min(l.last, l.trip)-l.fastest >= election/congestedPart
}

// expected returns how long the next round trip is expected to take.
func (l *lane) expected(election time.Duration) time.Duration {
	if l.stillSlow(election) {
		return l.trip
	}
	return min(l.last, l.trip)
}
