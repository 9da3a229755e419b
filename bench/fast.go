package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock"
)

// fastJob measures lock+unlock pairs a second of names of the fast tier, with callers on all replicas.
const fastJob = "fast"

const atOwner = "owner of the slot"

func (b *bench) fast(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	for range b.plan.rounds {
		for _, callers := range []int{1, fewCallers, goalCallers} {
			b.turn(ctx, row{Job: fastJob, System: quorumlockName, Callers: callers, Where: everywhere},
				order{Do: "fast", Where: everywhere, Callers: callers, Warm: b.plan.warm(callers), For: b.plan.turn})
		}
		b.turn(ctx, row{Job: fastJob, System: quorumlockName, Callers: 1, Where: atOwner},
			order{Do: "fast", Where: atOwner, Callers: 1, Warm: b.plan.warm(1), For: b.plan.lone})
	}
}

func fastTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	names := func(i int) nameCycle { return variedNames(quorumlock.FastPrefix, o.Do, i) }
	lockers, err := s.lockers(ctx, o.Callers, o.Where, false)
	if err == nil && o.Where == atOwner { // this row measures the local path alone
		name := quorumlock.FastPrefix + lockName(o.Do, 0)
		names = func(int) nameCycle { return singleName(name) }
		lockers[0], err = s.(*quorumlockSystem).owner(ctx, name)
	}
	if err != nil {
		return err
	}
	l := &load{}
	r := l.run(ctx, lockers, names, o.Warm, o.For)
	return r.into(values)
}

// owner returns the replica that grants a name of the tier, while nothing else of the tier is held.
func (s *quorumlockSystem) owner(ctx context.Context, name string) (locker, error) {
	h, err := s.nodes[0].Acquire(ctx, name)
	if err != nil {
		return nil, err
	}
	defer h.Release(ctx)
	slots, err := s.nodes[0].Slots(ctx)
	i := slices.IndexFunc(slots, func(slot quorumlock.SlotInfo) bool { return slot.Holds > 0 })
	if i < 0 {
		return nil, errors.Join(err, errors.New("no owner has the lock"))
	}
	return nodeLocker{s.nodes[slots[i].Owner-1]}, nil
}

func (rs *rows) fastFigures() (fs []figure) {
	fast := func(callers int) key { return key{fastJob, quorumlockName, callers, 0, everywhere} }
	for callers, g := range map[int]*goal{fewCallers: least(1), goalCallers: least(2)} {
		rs.over(&fs, fmt.Sprintf("fast_%d_vs_redis_rueidis", callers), fmt.Sprintf("pairs/s of the fast tier, %d callers, to %s", callers, rueidisName),
			fast(callers), "pairs_per_s", key{pairsJob, rueidisName, callers, 0, oneServer}, "pairs_per_s", g)
	}
	rs.over(&fs, "fast_one_caller_p50_vs_redis_rueidis", "acquire p50 of the fast tier, one caller, to "+rueidisName,
		fast(1), "p50_ms", key{latencyJob, rueidisName, 1, 0, oneServer}, "p50_ms", most(0.8))
	return rs.plain(fs, "fast_at_owner_p50_ms", "acquire p50 of the fast tier in the process that owns the slot", "ms",
		key{fastJob, quorumlockName, 1, 0, atOwner}, "p50_ms", most(0.001))
}
