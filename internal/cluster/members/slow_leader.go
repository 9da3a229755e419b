package members

import (
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// transferWaits is how often a leader waits for a processor until it learns that another one leads.
const transferWaits = 6

// slowLeaderLoop has faster replicas lead the groups that this one leads while it is slow.
func (ro *Roster) slowLeaderLoop() {
	retry := backoff.Exponential{Min: ro.ElectionTimeout, Max: minRest * ro.LossTimeout()}
	for {
		select {
		case <-ro.monitor.Delays.Outpaced.Wait():
		case <-ro.Ctx.Done():
			return
		}
		if proc.Parallel(ro.leading(), (*memberGroup).leaveToFaster) == nil {
			if len(ro.leading()) == 0 { // else there was no heir this time
				retry.Reset()
			}
			continue
		}
		ro.Sleep(retry.Next()) // the group takes no proposals during an attempt
	}
}

// leaveToFaster makes one attempt to have a much faster replica lead, if there is one. Unlike offer it begins with no read, which
// takes a starved leader as long as the transfer.
func (g *memberGroup) leaveToFaster() error {
	ro, delays := g.roster, g.roster.monitor.Delays
	heirs := delays.Heirs(raft.DutyLeader, g.engine().Successors())
	if len(heirs) == 0 {
		return nil
	}
	own := delays.Own()
	ro.Log.Warn("this replica is much slower than another: handing over leadership", "to", heirs[0],
		"delay", proc.RoundDelay(own.Scheduling), "sync", proc.RoundDelay(own.Sync))
	ctx, cancel := ro.Clock.WithTimeout(ro.Ctx, ro.ElectionTimeout+ro.Scheduling.Allowance(transferWaits)+transferWaits*own.Sync)
	defer cancel()
	err := g.engine().Transfer(ctx, heirs[0])
	if g.leads() {
		ro.Log.Info("could not hand over leadership", "to", heirs[0], "err", err)
		return err
	}
	delays.HandedOver(raft.DutyLeader)
	return nil
}
