package fast

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// These constants estimate how many goroutine wakeups the owner of a slot needs to connect to the target of a handover,
// to commit one proposal, and to complete a handover. A CPU-starved process extends the timeout of each operation by
// its scheduling delay times that number.
const connectWakeups, proposalWakeups, handoverWakeups = 4, 8, 24

// maybeHandOverToFaster hands the slot (a partition of the fast tier) over to a replica with a much shorter scheduling
// delay, if there is one. The handovers of a starved owner's slots overlap, since each mostly waits.
func (o *ownedSlot) maybeHandOverToFaster() {
	replica, delayTracker := o.tier.replica, o.tier.monitor.Delays
	if replica.Uptime() < o.handoverRetryAt {
		return
	}
	// A slow replica can shed two duties, slot ownership and Raft leadership. Ask which replicas should take over slot
	// ownership.
	targets := delayTracker.FasterCandidates(raft.DutySlots, o.provenCandidates())
	if len(targets) == 0 {
		return
	}
	to := targets[o.handoverFailures%len(targets)]
	replica.Log.Warn("this replica is much slower than another: handing over a slot of the fast tier", "slot", o.slot, "to", to,
		"delay", proc.RoundForDisplay(delayTracker.Local().Scheduling))
	if o.tryHandOver(to) {
		delayTracker.RecordHandover(raft.DutySlots)
	}
}

// tryHandOver makes one attempt to hand the slot over, and reports whether it succeeded. A failure sets handoverRetryAt.
func (o *ownedSlot) tryHandOver(to uint64) bool {
	replica := o.tier.replica
	o.awaitHandoverTurn(replica.Ctx)
	ctx, cancel := replica.Clock.WithTimeout(replica.Ctx, replica.ElectionTimeout+replica.Scheduling.Slack(handoverWakeups))
	defer cancel()
	if err := o.handOver(ctx, to, protocol.FrameHandover); err != nil {
		replica.Log.Info("slot not handed over", "slot", o.slot, "to", to, "err", err)
		o.handoverRetryAt = replica.Uptime() + replica.ElectionTimeout/2<<min(o.handoverFailures, 6) // back off, since an attempt may pause the slot
		o.handoverFailures++
		return false
	}
	return true
}

// checkQuorum is a step of a handover. It returns an error if a read barrier in the strict (Raft-replicated) tier
// fails. A badly starved owner skips the check, because its barrier is slow and the slot may be paused meanwhile.
//
// Skipping is acceptable because the handover has just shown a quorum anyway. Ownership of a slot is a strict lock. The
// target has requested that lock a moment ago, and the owner has seen the request commit.
func (o *ownedSlot) checkQuorum(ctx context.Context) error {
	replica := o.tier.replica
	if replica.Scheduling.Slack(raft.GoroutineWakeupsPerRead) > replica.ElectionTimeout {
		return nil
	}
	ctx, cancel := replica.Clock.WithTimeout(ctx, replica.ElectionTimeout+replica.Scheduling.Slack(handoverWakeups))
	defer cancel()
	return o.strictGroup().ReadBarrier(ctx)
}
