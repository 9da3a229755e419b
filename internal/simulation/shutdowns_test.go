package simulation

import (
	"slices"
	"sync"
	"time"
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
	exits := map[*process]exit{pick(d, all...): pick(d, byShutdown, byShutdown, byCrash, byClose)}
	exits[pick(d, all...)] = byShutdown
	everyone := d.chance(.05)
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
		after, down := d.upTo(pick(d, time.Microsecond, w.Election/20, w.Election, 3*w.Election)), d.upTo(pick(d, w.Election, w.TTL))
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

// stallLink holds back the traffic of a client from now on, for a while.
func (w *world) stallLink(l *life, lasts time.Duration) {
	f := w.begin(badLink, l.Process, "stalled")
	l.client.way.Hold(true)
	w.busy.Go(func() {
		pause(w.ctx, lasts)
		l.client.way.Hold(false)
		w.finish(f, w.Election)
	})
}
