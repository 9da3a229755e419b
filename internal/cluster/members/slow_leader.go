package members

import (
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// transferWakeups is the number of goroutine wakeups between starting a leadership transfer and learning of the new
// leader. On a process that is starved of CPU, Scheduling.Slack adds one scheduling delay to a timeout for each wakeup.
const transferWakeups = 6

// transferIfSlowLoop transfers the leadership of this replica's groups to faster replicas whenever this replica is
// slow.
func (ro *Roster) transferIfSlowLoop() {
	// After a successful handover, the other replicas avoid giving this one leadership for a cooldown period. The
	// backoff after a failed handover grows at most to the shortest such period.
	retry := backoff.Exponential{Min: ro.ElectionTimeout, Max: minCooldownFactor * ro.UnreachableTimeout()}
	for {
		select {
		case <-ro.monitor.Delays.SlowSignal.Wait():
		case <-ro.Ctx.Done():
			return
		}
		if proc.Parallel(ro.ledGroups(), (*memberGroup).transferToFaster) == nil {
			if len(ro.ledGroups()) == 0 { // otherwise some group had no transfer target this time
				retry.Reset()
			}
			continue
		}
		ro.Sleep(retry.Next()) // back off, because a group accepts no proposals during a transfer
	}
}

// transferToFaster makes one attempt to transfer leadership to a much faster replica, if there is one. Unlike
// tryTransfer it does not start with a read barrier. On a leader that is starved of CPU, the barrier would take as long
// as the transfer itself.
func (g *memberGroup) transferToFaster() error {
	ro, delays := g.roster, g.roster.monitor.Delays
	candidates := ro.monitor.Newcomers.Exclude(g.engine().TransferTargets())
	targets := delays.FasterCandidates(raft.DutyLeader, candidates) // those that would be much faster in the leader role
	if len(targets) == 0 {
		return nil
	}
	ownDelays := delays.Local()
	ro.Log.Warn("this replica is much slower than another: handing over leadership", "to", targets[0],
		"delay", proc.RoundForDisplay(ownDelays.Scheduling), "sync", proc.RoundForDisplay(ownDelays.Sync))
	ctx, cancel := ro.Clock.WithTimeout(ro.Ctx, ro.ElectionTimeout+ro.Scheduling.Slack(transferWakeups)+transferWakeups*ownDelays.Sync)
	defer cancel()
	err := g.engine().Transfer(ctx, targets[0])
	if g.isLeader() {
		ro.Log.Info("could not hand over leadership", "to", targets[0], "err", err)
		return err
	}
	delays.RecordHandover(raft.DutyLeader)
	return nil
}
