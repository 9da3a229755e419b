// Package pipeline decides how many proposals a process keeps in flight to a Raft group.
//
// Two are enough on a short path. On a long one, as between zones, a command would wait for up to a round trip before it
// is even sent. So there a further proposal may follow each time an interval has passed.
package pipeline

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

const (
	// MinInterval is the shortest time between proposals beyond limits.MaxInflightBatches. Each may cost a round of the log.
	MinInterval = 2 * time.Millisecond
	// MaxInFlight bounds the proposals in flight. It covers the two round trips that a follower's proposal takes.
	MaxInFlight = 2*intervalsPerRoundTrip + limits.MaxInflightBatches

	intervalsPerRoundTrip = 8
	// sampleInterval is how often the round trip is read, and sampleLifetime how long the lowest reading counts.
	sampleInterval, sampleLifetime = 100 * time.Millisecond, 30 * time.Second
)

// A Window is the state of one proposer. All times are uptimes. It is safe for concurrent use.
type Window struct {
	mu         sync.Mutex
	roundTrip  time.Duration // the lowest recent reading, which shows the distance and not the load; 0 if unknown
	measuredAt time.Duration
	nextSample time.Duration
	lastSent   time.Duration
}

// Sample calls read at most once per interval, and reports whether it did. read returns the network's round trip to the
// leader, or from the leader to a quorum, and 0 if that is unknown. It runs without the window's mutex.
func (w *Window) Sample(now time.Duration, read func() time.Duration) bool {
	w.mu.Lock()
	if now < w.nextSample {
		w.mu.Unlock()
		return false
	}
	w.nextSample = now + sampleInterval
	w.mu.Unlock()

	roundTrip := read()
	w.mu.Lock()
	defer w.mu.Unlock()
	if roundTrip > 0 && (w.roundTrip == 0 || roundTrip <= w.roundTrip || now-w.measuredAt > sampleLifetime) {
		w.roundTrip, w.measuredAt = roundTrip, now
	}
	return true
}

// Sent records that a proposal was sent.
func (w *Window) Sent(now time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastSent = now
}

// IsLong reports whether the path is long enough for several proposals to be in the network at once.
func (w *Window) IsLong() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.isLongLocked()
}

func (w *Window) isLongLocked() bool { return w.roundTrip >= 2*MinInterval }

// Due reports whether the path is long enough, and the last proposal old enough, for another beside those in flight.
func (w *Window) Due(now time.Duration, inFlight int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.isLongLocked() && inFlight < MaxInFlight && now-w.lastSent >= max(MinInterval, w.roundTrip/intervalsPerRoundTrip)
}
