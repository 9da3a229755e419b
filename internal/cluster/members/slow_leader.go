package members

import (
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// transferWakeups is the number of scheduling delays (waits for a CPU) that a leader incurs between starting a leadership
// transfer and learning of the new leader.
const transferWakeups = 6

// slowLeaderLoop transfers the leadership of this replica's groups to faster replicas whenever this replica is slow.
func (ro *Roster) slowLeaderLoop() {
	retry := backoff.Exponential{Min: ro.ElectionTimeout, Max: minRest * ro.UnreachableTimeout()}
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
// tryTransfer it does not start with a read, which would take a starved leader as long as the transfer itself.
func (g *memberGroup) transferToFaster() error {
	ro, delays := g.roster, g.roster.monitor.Delays
	targets := delays.TransferTargets(raft.DutyLeader, g.engine().TransferTargets())
	if len(targets) == 0 {
		return nil
	}
	own := delays.Local()
	ro.Log.Warn("this replica is much slower than another: handing over leadership", "to", targets[0],
		"delay", proc.RoundDelay(own.Scheduling), "sync", proc.RoundDelay(own.Sync))
	ctx, cancel := ro.Clock.WithTimeout(ro.Ctx, ro.ElectionTimeout+ro.Scheduling.Slack(transferWakeups)+transferWakeups*own.Sync)
	defer cancel()
	err := g.engine().Transfer(ctx, targets[0])
	if g.isLeader() {
		ro.Log.Info("could not hand over leadership", "to", targets[0], "err", err)
		return err
	}
	delays.RecordHandover(raft.DutyLeader)
	return nil
}
