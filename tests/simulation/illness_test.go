package simulation

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// addIllness gives some plans five replicas, of which one or two are ill again and again, and the TTL of the defaults: ten
// election timeouts. Most of them have no other fault of the cluster, since that would excuse a loss.
func (p *Plan) addIllness(d dice) {
	if !d.chance(.15) || p.has(upgrade) {
		return
	}
	p.Features, p.Replicas, p.TTL = append(p.Features, illReplicas), 5, 10*p.Election
	p.needOne(d, clients, identities)
	p.needOne(d, strictTier)
	if d.chance(.8) {
		p.withoutClusterFaults()
	}
}

// makeIll makes one or two replicas ill, at once or one after the other, and waits until they are well again. It prefers
// those that callers depend on.
func (w *world) makeIll(d dice) {
	all := w.ofKind(kindReplica)
	ill := []*process{pick(d, all...), pick(d, all...)}
	if l := w.anyLiving(d, kindClient, kindIdentity); l != nil {
		status := l.node.Status()
		next := w.nextReplica(l)
		for i, id := range []uint64{status.Link, pick(d, 0, status.Groups[0].Leader, next, next)} {
			ill[i] = cmp.Or(w.replicaWith(id), ill[i])
		}
	}
	var both sync.WaitGroup
	for _, p := range all { // in the order in which others take several
		if !slices.Contains(ill, p) {
			continue
		}
		p.take()
		how, after, lasts := pick(d, stopReplica, freeze, cut), pick(d, 0, d.upTo(w.TTL/2)), w.TTL+d.upTo(w.TTL/2)
		both.Go(func() {
			defer p.give()
			pause(w.ctx, after)
			if l := read(w, &p.life); l != nil {
				w.beIll(l, how, lasts)
			}
		})
	}
	both.Wait()
}

// nextReplica returns the replica that a client tries next, or 0.
func (w *world) nextReplica(l *life) uint64 {
	l.client.mu.Lock()
	defer l.client.mu.Unlock()
	address := w.nextAddress(l, 0)
	var next *life
	if w.note(func() { next = w.addresses[address] }); next == nil {
		return 0
	}
	return next.replicaID()
}

// beIll has a replica dead, frozen, or cut off from the other replicas but not from callers.
func (w *world) beIll(l *life, how feature, lasts time.Duration) {
	p, f := l.process, w.begin(illReplicas, "", l.Name+": "+string(how))
	defer w.finish(f, w.aftermath())
	if how != stopReplica {
		w.isolate(1)
		defer w.isolate(-1)
	}
	switch how {
	case stopReplica:
		w.endReplica(l, byCrash)
		w.countReplicas()
		pause(w.ctx, lasts)
		w.startReplica(p)
		w.countReplicas()
	case freeze:
		p.clock.Freeze()
		w.holdBack(l, true)
		pause(w.ctx, lasts)
		p.clock.Thaw()
		w.holdBack(l, false)
	case cut:
		heal := w.platform.cut(p)
		pause(w.ctx, lasts)
		heal()
	}
}

// isolate counts replicas that are frozen or cut off. Beside one that another event has stopped, two of them leave no majority.
func (w *world) isolate(n int) {
	w.note(func() { w.isolated += n })
	w.countReplicas()
}

// callInTurn is call. Among ill replicas, renewals stay with one that answers, and go to the next if it does not.
func (s *hosted) callInTurn(d dice, c call) answer {
	if !s.has(illReplicas) || c.method != "KeepAlive" {
		return s.call(d, c)
	}
	all := s.ofKind(kindReplica)
	c.to = all[s.renewsAt%len(all)]
	a := s.call(d, c)
	if a.unknown() {
		s.renewsAt++
	}
	return a
}

// renewIfShort has the session renewed at once if a lease would not last until the next renewal has got past two ill replicas.
func (s *hosted) renewIfShort(lease moment) {
	if s.has(illReplicas) && lease-s.now() < s.ttl/4+3*s.Election {
		select {
		case s.renewNow <- struct{}{}:
		default:
		}
	}
}

// awaitRenewal waits until a renewal is due, and reports false if the life ends first.
func (s *hosted) awaitRenewal(in time.Duration) bool {
	select {
	case <-time.After(in):
	case <-s.renewNow:
	case <-s.life.ctx.Done():
	}
	return s.life.ctx.Err() == nil
}
