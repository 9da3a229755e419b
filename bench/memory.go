package main

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// memoryJob names the rows in which the job processes reports what a held lock costs in memory.
const memoryJob = "memory"

// fillers is how many callers take the locks, each the next one that is free.
const fillers = 4000

// fillTurn takes the locks from number o.ID up to o.Locks and keeps them, and
// returns when every replica knows of all.
func fillTurn(ctx context.Context, s system, o order, _ map[string]float64) error {
	q, ok := s.(*quorumlockSystem)
	if !ok {
		return errors.New("only for quorumlock")
	}
	if err := fill(ctx, func(i int) acquirer { return q.nodes[i%len(q.nodes)] }, "", int(o.ID), o.Locks); err != nil {
		return err
	}
	for _, n := range q.nodes {
		for n.Status().Groups[0].Locks < o.Locks && ctx.Err() == nil {
			wait(ctx, time.Millisecond)
		}
	}
	return ctx.Err()
}

// fill takes the locks from number first up to end, whose names begin with a prefix.
func fill(ctx context.Context, at func(i int) acquirer, prefix string, first, end int) error {
	var next atomic.Int64
	next.Store(int64(first))
	var failed atomic.Pointer[error]
	var callers sync.WaitGroup
	for range min(fillers, end-first) {
		callers.Go(func() {
			for failed.Load() == nil {
				i := int(next.Add(1)) - 1
				if i >= end {
					return
				}
				if _, err := at(i).Acquire(ctx, prefix+lockName(memoryJob, i)); err != nil {
					failed.Store(&err)
				}
			}
		})
	}
	callers.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}
	return ctx.Err()
}

// heapInUse returns how many bytes of the heap are reachable.
func heapInUse() float64 {
	runtime.GC()
	runtime.GC() // the second one empties what pools still kept
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// memoryInUse is heapInUse, and what the stacks of all goroutines take.
func memoryInUse() (heap, stacks float64) {
	heap = heapInUse()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return heap, float64(m.StackInuse)
}
