package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"
)

// starve has a worker, or two, compute on one processor. With few goroutines it hands over leadership and slots. With many it also
// loses its sessions, whose TTL is short here.
func (d *director) starve() (string, func(context.Context) error, error) {
	ids, busy := d.victims(1+d.rng.IntN(2), workers), 1<<d.rng.IntN(6)
	each := func(goroutines int) error {
		var errs []error
		for _, id := range ids {
			errs = append(errs, d.crew[id].Tell(order{Do: orderCompute, Goroutines: goroutines}))
		}
		return errors.Join(errs...)
	}
	return fmt.Sprintf("of %v by %d busy goroutines", ids, busy), func(context.Context) error { return each(0) }, each(busy)
}

// computeLimit ends the load of a worker that is never told to end it.
const computeLimit = time.Minute

// compute replaces the goroutines that never block by so many. While there are any, the process has one processor.
func (w *worker) compute(goroutines int) {
	round := w.computing.Add(1)
	if goroutines == 0 {
		runtime.SetDefaultGOMAXPROCS()
		return
	}
	runtime.GOMAXPROCS(1)
	time.AfterFunc(computeLimit, func() { w.computing.CompareAndSwap(round, round+1) })
	for range goroutines {
		go func() {
			for w.computing.Load() == round {
			}
		}()
	}
}
