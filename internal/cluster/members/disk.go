package members

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// A replica whose disk hangs neither sends nor answers heartbeats, which looks like a network failure from both sides.
// This file detects the stall, so that logs and health reports name the disk as the cause.

// pendingWrite returns how long the Raft engine's write in progress has waited for the disk. It subtracts the longest
// recent wait for a CPU, so that a starved process does not blame its disk.
func (d *DelayMonitor) pendingWrite() time.Duration {
	return max(d.local.Lag().PendingWrite-d.Scheduling.MaxDelay(), 0)
}

// diskStall returns pendingWrite if that is long enough to warrant a warning, and 0 otherwise.
func (d *DelayMonitor) diskStall() time.Duration {
	if pending := d.pendingWrite(); pending >= d.UnreachableTimeout()/3 {
		return pending
	}
	return 0
}

// logStall logs the start or the end of a stall, given the previous and the current result of diskStall.
func (d *DelayMonitor) logStall(before, current time.Duration) {
	switch {
	case before == 0 && current > 0:
		d.Log.Warn("the disk of this replica is stalled: a write has not completed", "dir", d.dir, "pending", proc.RoundForDisplay(current))
	case before > 0 && current == 0:
		d.Log.Info("the disk of this replica is no longer stalled", "dir", d.dir)
	}
}

// DiskStalledText begins the health summary of a replica whose disk hangs.
const DiskStalledText = "the disk of this replica is stalled"

func (m *Monitor) stallMessage(pending time.Duration) string {
	return fmt.Sprintf("%s: a write to %s has not completed for %v", DiskStalledText, m.dir, roundStall(pending))
}

func roundStall(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }

// markIfDiskStalled checks for a stalled disk, and reports whether it found one. If so, it rewrites h to name the disk
// as the cause, at HealthNoMajority, the level of a replica that cannot serve lock calls. If h already has that level,
// a stall of one election timeout suffices. Otherwise the stall must have lasted two thirds of UnreachableTimeout.
// That is also how long checkQuorum tolerates a missing leader, which has the same effect as a stalled disk: the
// replica applies no entries.
func (m *Monitor) markIfDiskStalled(h *locktype.Health) bool {
	pending, limit := m.Delays.pendingWrite(), m.UnreachableTimeout()*2/3
	if h.Level == locktype.HealthNoMajority {
		limit = m.ElectionTimeout
	}
	if pending < limit {
		return false
	}
	h.Level, h.Summary, h.Since = locktype.HealthNoMajority, m.stallMessage(pending), m.Clock.Now().Round(0).Add(-pending)
	for i, r := range h.Replicas {
		if r.ID == m.ReplicaID() && r.Reachable { // match what the other replicas report
			h.Replicas[i].Reachable, h.Replicas[i].Err = false, stallError(raft.Delays{Stall: pending})
			h.Reachable--
			h.Spare = max(h.Spare-1, 0) // how many more voters may fail
		}
	}
	return true
}
