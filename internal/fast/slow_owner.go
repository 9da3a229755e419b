package fast

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// How often the owner of a slot waits for a processor, at most: until it has a stream to the heir, until it has heard the answer
// to one proposal, and in a whole hand-over.
const connectWaits, proposalWaits, handOverWaits = 4, 8, 24

// leaveToFaster hands the slot to a replica with a much shorter scheduling delay, if there is one. All slots of a starved owner
// do so at once, since each hand-over mostly waits.
func (o *ownedSlot) leaveToFaster() {
	ls, delays := o.t.local, o.t.monitor.Delays
	if ls.Age() < o.retryAt {
		return
	}
	heirs := delays.TransferTargets(raft.DutySlots, o.t.order(o.slot))
	if len(heirs) == 0 {
		return
	}
	to := heirs[o.failures%len(heirs)]
	ls.Log.Warn("this replica is much slower than another: handing over a slot of the fast tier", "slot", o.slot, "to", to,
		"delay", proc.RoundDelay(delays.Local().Scheduling))
	ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, ls.ElectionTimeout+ls.Scheduling.Slack(handOverWaits))
	defer cancel()
	if err := o.handOver(ctx, to); err != nil {
		ls.Log.Info("slot not handed over", "slot", o.slot, "to", to, "err", err)
		o.retryAt = ls.Age() + ls.ElectionTimeout/2<<min(o.failures, 6) // the slot may stand still during an attempt
		o.failures++
		return
	}
	delays.RecordHandover(raft.DutySlots)
}

// checkQuorum returns an error if the log does not answer. A badly starved owner does without, since the slot stands still meanwhile. It
// has just seen its heir's request applied, which is as recent as an answer would be.
func (o *ownedSlot) checkQuorum(ctx context.Context) error {
	if ls := o.t.local; ls.Scheduling.Slack(raft.ReadWaits) > ls.ElectionTimeout {
		return nil
	}
	return o.group().ReadBarrier(ctx)
}
