package main

import (
	"context"
	"errors"
	"sync"
	"time"
)

// waitOrder makes callers of one process compete for a lock with those of the other processes.
const waitOrder = "wait in line"

// waitTurn lets o.Callers callers take and release the lock o.Name, from o.At until o.Warm and o.For have passed. For each
// hold, it adds two values to r.Times: when the lock was granted, and when the release began. Both count from o.At.
func waitTurn(ctx context.Context, s system, o order, r *reply) error {
	lockers, err := s.lockers(ctx, o.Callers, everywhere, true /* apart */)
	if err != nil {
		return err
	}
	wait(ctx, time.Until(o.At))
	var mu sync.Mutex
	takeTurns := func(caller locker) error {
		for time.Since(o.At) < o.Warm+o.For {
			unlock, err := caller.lock(ctx, o.Name)
			if err != nil {
				return err
			}
			granted := time.Since(o.At)
			mu.Lock()
			r.Times = append(r.Times, granted, time.Since(o.At))
			mu.Unlock()
			if err := unlock(ctx); err != nil {
				return err
			}
		}
		return nil
	}
	errs := make([]error, len(lockers))
	var callers sync.WaitGroup
	for i, caller := range lockers {
		callers.Go(func() { errs[i] = takeTurns(caller) })
	}
	callers.Wait()
	return errors.Join(errs...)
}
