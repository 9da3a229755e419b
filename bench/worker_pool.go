package main

import (
	"sync"
	"sync/atomic"
)

const (
	// maxInFlight bounds the pairs in flight in one process. Further ones wait, and are charged for it.
	maxInFlight = 8192
	// maxIdleWorkers bounds the goroutines that wait for an arrival. Taking turns among thousands of cold stacks, and
	// scanning them for garbage, would cost more than a rejected acquire does.
	maxIdleWorkers = 256
	// maxUnstarted bounds the arrivals whose goroutines have not run yet. A Go server also takes only so many requests
	// from the kernel at once. Without it, a short pause would start thousands of goroutines, and that alone would
	// saturate the process.
	maxUnstarted = 128
)

// A workerPool runs each arrival of an offer in a goroutine with a tally of its own. It has no mutex, whose waiters
// would form a convoy in an overloaded process.
type workerPool struct {
	run     func(arrival, *offerTally)
	tallies []*offerTally
	spare   chan *offerTally // those of the workers that have exited
	next    chan arrival
	idle    atomic.Int32
	workers sync.WaitGroup

	dispatched int
	unstarted  sync.WaitGroup
}

func newWorkerPool(run func(arrival, *offerTally)) *workerPool {
	return &workerPool{run: run, spare: make(chan *offerTally, maxInFlight), next: make(chan arrival)}
}

// dispatch starts an arrival, or waits if maxInFlight or maxUnstarted forbid that. Calls must not overlap.
func (p *workerPool) dispatch(a arrival) {
	if p.dispatched++; p.dispatched%maxUnstarted == 0 {
		p.unstarted.Wait()
	}
	p.unstarted.Add(1)
	select {
	case p.next <- a:
		return
	default:
	}
	if len(p.spare) == 0 && len(p.tallies) < maxInFlight {
		t := new(offerTally)
		p.tallies = append(p.tallies, t)
		p.spare <- t
	}
	select {
	case p.next <- a:
	case t := <-p.spare:
		p.workers.Go(func() { p.work(a, t) })
	}
}

func (p *workerPool) work(a arrival, t *offerTally) {
	for more := true; more; p.idle.Add(-1) {
		p.unstarted.Done()
		p.run(a, t)
		if more = p.idle.Add(1) <= maxIdleWorkers; more {
			a, more = <-p.next
		}
	}
	p.spare <- t
}

// close waits for the arrivals in flight, and returns the sum of all tallies.
func (p *workerPool) close() (sum offerTally) {
	close(p.next)
	p.workers.Wait()
	for _, t := range p.tallies {
		sum.add(t)
	}
	return sum
}
