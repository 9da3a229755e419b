package members

import (
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A replica whose disk hangs neither sends nor answers heartbeats, which looks like a network failure from both sides.
// This file detects the stall, so that logs and health reports name the disk as the cause.

// lag is like raft.Host.Lag, with only the recent reports of others. It subtracts the longest recent wait for a CPU from
// a pending write, so that a starved process does not blame its disk.
func (d *DelayMonitor) lag() raft.Lag {
	const reportWakeups = 4
	lag := d.local.Lag()
	lag.PendingWrite = max(lag.PendingWrite-d.Scheduling.MaxDelay(), 0)
	maps.DeleteFunc(lag.Delays, func(id uint64, r raft.DelayReport) bool {
		return id == d.ReplicaID() || r.Age > 2*d.UnreachableTimeout()+d.Scheduling.Slack(reportWakeups)
	})
	return lag
}

// diskStall returns the duration of a pending write if that is long enough to warrant a warning, and 0 otherwise.
func (d *DelayMonitor) diskStall(lag raft.Lag) time.Duration {
	if lag.PendingWrite >= d.UnreachableTimeout()/3 {
		return lag.PendingWrite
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
