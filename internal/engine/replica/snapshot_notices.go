package replica

import (
	"sync"
	"time"
)

// A follower learns of a snapshot only from its first chunk, which can take long to arrive, and is not notified when
// the sender gives up. The sender of a slow transfer therefore sends a notice once per election timeout. Older releases
// neither send nor handle these notices.

// snapshotNotices holds the arrival times of the first and last notice of the current uninterrupted series.
type snapshotNotices struct {
	mu          sync.Mutex // leaf lock
	first, last time.Time
}

func (n *snapshotNotices) recordArrival(election time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.last) >= 2*election {
		n.first = time.Now()
	}
	n.last = time.Now()
}

// CatchingUp implements raft.Host. It reports whether notices keep arriving. The series must span half an election
// timeout, and thus two notices, so that a transfer that ends soon after its first notice does not count.
func (r *Replica) CatchingUp() bool {
	n := &r.transport.notices
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.last) < 2*r.electionTimeout && n.last.Sub(n.first) >= r.electionTimeout/2
}

// sendSnapshotNotices sends a notice to each follower whose transfers have lasted for an election timeout.
func (r *Replica) sendSnapshotNotices() {
	for _, id := range r.transport.snapshots.receivers() {
		if r.transport.snapshots.describeSlowTransfers(id, r.electionTimeout) != "" {
			r.sendAsync(id, kindSnapshotNotice, nil)
		}
	}
}
