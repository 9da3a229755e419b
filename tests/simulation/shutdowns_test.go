package simulation

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// addShutdowns gives some plans five replicas that shut down again and again, beside others that stop or start. Most of them
// have no other fault of the cluster, since that would excuse a loss.
func (p *Plan) addShutdowns(d dice) {
	if !d.chance(.2) || p.has(upgrade) || p.has(illReplicas) {
		return
	}
	p.Features, p.Replicas = append(p.Features, shutdowns), 5
	p.needOne(d, fastTier)
	p.needOne(d, longHolds)
	if d.chance(.8) {
		p.withoutClusterFaults()
	}
}

// shutdownTimeout is long enough for a dead owner and an election in plans with overlapping shutdowns. In others it may expire.
func (p *Plan) shutdownTimeout() time.Duration {
	if p.has(shutdowns) {
		return 3 * p.TTL
	}
	return p.TTL
}

// shutDownTogether shuts a replica down while another stops in any way, or at times all others, and starts them again.
func (w *world) shutDownTogether(d dice) {
	all := w.ofKind(kindReplica)
	owner, other := w.ownerAndOther(d, all)
	exits := map[*process]exit{other: pick(d, byShutdown, byShutdown, byCrash, byClose)}
	exits[owner] = byShutdown
	everyone, spread := d.chance(.05), pick(d, time.Microsecond, w.Election/10, w.Election/10, w.Election, 3*w.Election)
	var stopped sync.WaitGroup
	for _, p := range all { // in the order in which others take several
		how := exits[p]
		if everyone {
			how = byShutdown
		}
		if how == "" {
			continue
		}
		p.take()
		after, down := d.upTo(spread), d.upTo(pick(d, w.Election, w.TTL))
		stopped.Go(func() {
			defer p.give()
			if pause(w.ctx, after); !slices.Contains(w.ofKind(kindReplica), p) { // it was removed
				return
			}
			w.stopReplica(p, how)
			w.countReplicas()
			pause(w.ctx, down)
			w.startReplica(p)
			w.countReplicas()
		})
	}
	stopped.Wait()
}

// ownerAndOther prefers the owner of a slot that is in use, and its first heir or the leader.
func (w *world) ownerAndOther(d dice, all []*process) (owner, other *process) {
	owner, other = pick(d, all...), pick(d, all...)
	name, role, l := pick(d, w.Names...), d.IntN(4), w.anyLiving(d, kindReplica)
	if l == nil || read(w, &l.Ready) == 0 || !isFast(name) {
		return owner, other
	}
	slot := shard.SlotOf(name)
	ownerID, otherID := simtest.SlotOwner(l.node, slot), uint64(0)
	switch heirs := slices.DeleteFunc(simtest.SlotOrder(l.node), func(id uint64) bool { return id == ownerID }); {
	case role < 2 && len(heirs) > 0:
		otherID = heirs[0]
	case role == 2:
		otherID = l.node.Status().Groups[0].Leader
	}
	return cmp.Or(w.replicaWith(ownerID), owner), cmp.Or(w.replicaWith(otherID), other)
}

// replicaWith returns the process that runs a replica, or nil.
func (w *world) replicaWith(id uint64) *process {
	for _, l := range w.living(kindReplica) {
		if id != 0 && l.replicaID() == id {
			return l.process
		}
	}
	return nil
}

// stallLink holds back the traffic of a client from now on, for a while.
func (w *world) stallLink(l *life, lasts time.Duration) {
	f := w.begin(badLink, l.Process, "stalled")
	l.client.way.SetPaused(true)
	w.busy.Go(func() {
		pause(w.ctx, lasts)
		l.client.way.SetPaused(false)
		w.finish(f, w.Election)
	})
}
