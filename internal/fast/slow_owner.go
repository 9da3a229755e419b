package fast

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// connectWakeups, proposalWakeups and handoverWakeups bound how many times the owner of a slot waits for a CPU: while it
// connects to the transfer target, during one proposal, and during a whole handover. They scale the slack that a
// CPU-starved process adds to its timeouts.
const connectWakeups, proposalWakeups, handoverWakeups = 4, 8, 24

// maybeHandOverToFaster hands the slot (a partition of the fast tier) over to a replica with a much shorter scheduling
// delay, if there is one. A starved owner hands all its slots over concurrently, since a handover mostly waits.
func (o *ownedSlot) maybeHandOverToFaster() {
	ls, delays := o.owner.local, o.owner.monitor.Delays
	if ls.Uptime() < o.handoverRetryAt {
		return
	}
	targets := delays.TransferTargets(raft.DutySlots, o.owner.candidates(o.slot))
	if len(targets) == 0 {
		return
	}
	to := targets[o.handoverFailures%len(targets)]
	ls.Log.Warn("this replica is much slower than another: handing over a slot of the fast tier", "slot", o.slot, "to", to,
		"delay", proc.RoundDelay(delays.Local().Scheduling))
	ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, ls.ElectionTimeout+ls.Scheduling.Slack(handoverWakeups))
	defer cancel()
	if err := o.handOver(ctx, to); err != nil {
		ls.Log.Info("slot not handed over", "slot", o.slot, "to", to, "err", err)
		o.handoverRetryAt = ls.Uptime() + ls.ElectionTimeout/2<<min(o.handoverFailures, 6) // back off, since an attempt may pause the slot
		o.handoverFailures++
		return
	}
	delays.RecordHandover(raft.DutySlots)
}

// checkQuorum returns an error if a read barrier in the strict (Raft-replicated) tier fails. A badly starved owner
// skips the check, because its barrier is slow and the slot is paused meanwhile. That owner has just applied the
// target's request for the slot's lock, which proves a quorum about as recently as the barrier would.
func (o *ownedSlot) checkQuorum(ctx context.Context) error {
	if ls := o.owner.local; ls.Scheduling.Slack(raft.ReadWakeups) > ls.ElectionTimeout {
		return nil
	}
	return o.strictGroup().ReadBarrier(ctx)
}
