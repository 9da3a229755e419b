package replica

import (
	"sync"
	"time"
)

// A follower learns of a snapshot only from its first chunk, which can take long to arrive, and is not notified when
// the sender gives up. The sender of a slow transfer therefore sends a notice once per election timeout.

// snapshotNotices holds the arrival times of the first and last notice of the current uninterrupted series.
type snapshotNotices struct {
	mu          sync.Mutex // leaf lock
	first, last time.Time
}

func (n *snapshotNotices) recordArrival(electionTimeout time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.last) >= 2*electionTimeout {
		n.first = time.Now()
	}
	n.last = time.Now()
}

// keepArriving reports whether notices keep arriving. It requires at least two notices,
// since the transfer may end soon after the first. Notices are sent one election timeout apart, but the series needs to
// span only half of that time, in case a notice arrives a little early.
func (n *snapshotNotices) keepArriving(electionTimeout time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.last) < 2*electionTimeout && n.last.Sub(n.first) >= electionTimeout/2
}
