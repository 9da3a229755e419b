package fast

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file gives all slots one owner, so that a client needs only one connection to reach them without a relay. It only
// chooses whom to ask for a slot. See "One owner" in docs/design/fast-tier.md.

// rankedReplicas returns the replicas that have not left, in the order in which they should get a slot. The one with the
// most slots is first, so the tier moves only if it must. The Raft leader loses a tie, so that the tier's clients
// do not delay its heartbeats, and one death does not take both.
func (rt *ReplicaTier) rankedReplicas() []uint64 {
	host := rt.replica.Host()
	if host == nil {
		return nil
	}
	engine, left := rt.replica.Engine(shard.FirstGroup), host.LeftGracefully()
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(engine.Members())), func(id uint64) bool { return left[id] })
	leader, _ := engine.Leader()
	score := map[uint64]int{leader: -1}
	for slot := range shard.Slots {
		score[rt.OwnerOf(slot)] += 2
	}
	slices.SortFunc(ids, func(a, b uint64) int { return cmp.Or(cmp.Compare(score[b], score[a]), cmp.Compare(a, b)) })
	return ids
}

// candidates returns the replicas that could own a slot, most preferred first.
func (rt *ReplicaTier) candidates() []uint64 {
	ids := rt.rankedReplicas()
	rt.monitor.Delays.SortAvoidedLast(ids) // slow replicas go last
	rt.monitor.Newcomers.SortLast(ids)     // except for newcomers, whose crash would lose the slot's locks
	return ids
}

// lastGrant returns when any slot last got an owner.
func (rt *ReplicaTier) lastGrant() (last time.Time) {
	for slot := range shard.Slots {
		if at := rt.replica.GroupOf(shard.SlotName(slot)).SlotGrantedAt(slot); at.After(last) {
			last = at
		}
	}
	return last
}

// maybeConsolidate hands the slot over to a replica that ranks higher, and is alive, proven and not slow. Slots can get
// different owners if a handover fails, or if replicas disagree about the candidates.
func (o *ownedSlot) maybeConsolidate() {
	rt, replica := o.tier, o.tier.replica
	ranked := rt.rankedReplicas()
	higher := ranked[:max(slices.Index(ranked, replica.ReplicaID()), 0)]
	targets := slices.DeleteFunc(rt.monitor.Newcomers.Exclude(higher), rt.monitor.Delays.ShouldAvoid)
	if len(targets) == 0 { // the common case
		return
	}
	o.awaitHandoverTurn(replica.Ctx)
	ctx, cancel := replica.Clock.WithTimeout(replica.Ctx, replica.ElectionTimeout)
	defer cancel()
	alive := replica.Host().Alive(ctx, targets)
	i := slices.IndexFunc(targets, func(id uint64) bool { return alive[id] })
	if i < 0 {
		return
	}
	if err := o.handOver(ctx, targets[i], protocol.FrameConsolidate); err != nil {
		replica.Log.Info("slot of the fast tier not handed over to the owner of the others", "slot", o.slot, "to", targets[i], "err", err)
	}
}
