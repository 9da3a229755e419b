package members

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// A replica whose disk hangs neither sends nor answers heartbeats, which looks like a network failure from both sides. This file
// names the disk instead.

// pendingWrite is for how long a write has waited for the disk. Time for which the process did not run is not the disk's.
func (w *DelayWatch) pendingWrite() time.Duration {
	return max(w.local.Host().PendingWrite()-w.Scheduling.Worst(), 0)
}

// stall is pendingWrite if that is long enough for a warning, and otherwise 0.
func (w *DelayWatch) stall() time.Duration {
	if pending := w.pendingWrite(); pending >= w.LossTimeout()/3 {
		return pending
	}
	return 0
}

// logStall logs the beginning and the end of a stall.
func (w *DelayWatch) logStall(before, now time.Duration) {
	switch {
	case before == 0 && now > 0:
		w.Log.Warn("the disk of this replica is stalled: a write has not completed", "dir", w.dir, "pending", proc.RoundDelay(now))
	case before > 0 && now == 0:
		w.Log.Info("the disk of this replica is no longer stalled", "dir", w.dir)
	}
}

func (mon *Monitor) stallText(pending time.Duration) string {
	return fmt.Sprintf("the disk of this replica is stalled: a write to %s has not completed for %v", mon.dir, roundStall(pending))
}

func roundStall(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }

// blameDisk replaces the verdict if a stalled disk explains why no leader answers, or has kept this replica from applying entries
// for as long as a missing leader may. It reports whether it did.
func (mon *Monitor) blameDisk(h *locktype.Health) bool {
	pending, limit := mon.Delays.pendingWrite(), mon.LossTimeout()*2/3
	if h.Level == locktype.HealthNoMajority {
		limit = mon.ElectionTimeout
	}
	if pending < limit {
		return false
	}
	h.Level, h.Summary, h.Since = locktype.HealthNoMajority, mon.stallText(pending), mon.Clock.Now().Round(0).Add(-pending)
	for i, r := range h.Replicas {
		if r.ID == mon.ReplicaID() && r.Reachable { // as the others see it
			h.Replicas[i].Reachable, h.Replicas[i].Err = false, stallError(raft.Delays{Stall: pending})
			h.Reachable--
			h.Spare = max(h.Spare-1, 0)
		}
	}
	return true
}
