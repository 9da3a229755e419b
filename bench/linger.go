package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
)

// lingerJob measures lock+unlock pairs a second of names that come to the same replica again and
// again, with the option for that. No other system has it: they are compared at their best.
const lingerJob = "linger"

const (
	lingerCallers = 64
	lingerNames   = 10_000 // over all replicas, in the second row
	lingerFor     = time.Minute
	// lingerYield is after how many pairs a caller yields. These callers never block, and would
	// starve all five replicas, which share their process.
	lingerYield = 1024
)

func (b *bench) linger(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	for range b.plan.rounds {
		for _, r := range []row{{Where: atLeader, Locks: lingerCallers * namesPerCaller}, {Where: everywhere, Locks: lingerNames}} {
			r.Job, r.System, r.Callers = lingerJob, quorumlockName, lingerCallers
			r.Note = "best case: no other process asks for these names"
			b.turn(ctx, r, order{Do: "linger", Where: r.Where, Callers: r.Callers, Locks: r.Locks, Warm: b.plan.warm(r.Locks), For: b.plan.turn})
		}
	}
}

// lingerTurn counts pairs, and does not look at the clock for each: that would take as long as a pair.
func lingerTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	own, ok := s.(*quorumlockSystem)
	if !ok {
		return errors.New("it has no such locks")
	}
	nodes, err := own.at(ctx, o.Where)
	if err != nil {
		return err
	}
	var phase atomic.Int32
	var measured window
	counts := make([]struct {
		pairs int
		err   error
		_     [64]byte // its own cache line
	}, o.Callers)
	options := []quorumlock.AcquireOption{quorumlock.Linger(lingerFor)}
	var callers sync.WaitGroup
	// The first grant of a name goes through the log. No caller starts to spin before all have theirs.
	var primed sync.WaitGroup
	primed.Add(o.Callers)
	for i := range counts {
		names := make([]string, 0, o.Locks/o.Callers+1)
		for k := i; k < o.Locks; k += o.Callers {
			names = append(names, lockName(fmt.Sprint("linger", o.Locks), k))
		}
		callers.Go(func() {
			c, node := &counts[i], nodes[i%len(nodes)]
			pair := func(name string) {
				h, err := node.Acquire(ctx, name, options...)
				if err == nil {
					err = h.Release(ctx)
				}
				if err != nil {
					c.err = err
				} else if phase.Load() == measuring {
					c.pairs++
					measured.markSampled()
				}
			}
			for _, name := range names {
				pair(name)
			}
			primed.Done()
			primed.Wait()
			for k := 0; phase.Load() != stopped && ctx.Err() == nil; k++ {
				pair(names[k%len(names)])
				if k%lingerYield == 0 {
					runtime.Gosched()
				}
			}
		})
	}
	primed.Wait()
	wait(ctx, o.Warm)
	began := time.Now()
	phase.Store(measuring)
	measured.wait(ctx, o.For)
	phase.Store(stopped)
	took := time.Since(began)
	callers.Wait()
	sum := 0
	for i := range counts {
		sum += counts[i].pairs
		err = errors.Join(err, counts[i].err)
	}
	values["pairs_per_s"] = float64(sum) / took.Seconds()
	return err
}

// lingerFigures compare with one Redis at its best, whatever it took for that.
func (rs *rows) lingerFigures() (fs []figure) {
	best := rs.best(pairsJob, rueidisName)
	for _, r := range rs.of(lingerJob) {
		what := fmt.Sprintf("pairs/s of %d lingering names, each reused by one process, %s", r.Locks, r.Where)
		fs = rs.plain(fs, "", what, "", r.key(), "pairs_per_s", nil)
		if best == nil {
			continue
		}
		name, g := "linger_vs_redis_rueidis_best", least(40)
		if r.Where == everywhere {
			name, g = "linger_everywhere_vs_redis_rueidis_best", nil
		}
		rs.over(&fs, name, fmt.Sprintf("%s, to %s at its best (%d callers)", what, rueidisName, best.Callers),
			r.key(), "pairs_per_s", best.key(), "pairs_per_s", g)
	}
	return fs
}

// best returns the row of a system with the most pairs, or nil.
func (rs *rows) best(job, system string) (best *row) {
	for _, r := range rs.of(job) {
		if r.System == system && (best == nil || r.Values["pairs_per_s"] > best.Values["pairs_per_s"]) {
			best = r
		}
	}
	return best
}
