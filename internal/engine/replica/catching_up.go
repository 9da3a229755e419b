package replica

import (
	"sync"
	"time"
)

// A follower learns of a snapshot only from its first chunk, which can take long to arrive, and is not told when the sender gives
// up. So the sender of a slow transfer repeats a notice once in an election timeout. An older version sends none, and ignores them.

// snapshotNotices are the times of the first and the last notice in a series without gaps.
type snapshotNotices struct {
	mu          sync.Mutex // nothing is called with it held
	first, last time.Time
}

func (n *snapshotNotices) receive(election time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.last) >= 2*election {
		n.first = time.Now()
	}
	n.last = time.Now()
}

// CatchingUp implements raft.Host. It takes two notices, so that a transfer that is about to end does not count.
func (r *Replica) CatchingUp() bool {
	n := &r.transport.notices
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.last) < 2*r.electionTimeout && n.last.Sub(n.first) >= r.electionTimeout/2
}

// announceSnapshots sends a notice to each follower whose transfers have lasted for an election timeout.
func (r *Replica) announceSnapshots() {
	for _, id := range r.transport.snapshots.receivers() {
		if r.transport.snapshots.progress(id, r.electionTimeout) != "" {
			r.sendAsync(id, kindSnapshotNotice, nil)
		}
	}
}
