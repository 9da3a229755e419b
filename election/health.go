package election

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

// A healthCheck holds the arguments of one option Health.
type healthCheck struct {
	check    func(context.Context) error
	interval time.Duration
}

// healthChecks are in the order of their options. Without any, the process is healthy.
type healthChecks []healthCheck

// shortestInterval returns 0 if there is no check.
func (checks healthChecks) shortestInterval() (shortest time.Duration) {
	for _, c := range checks {
		shortest = min(cmp.Or(shortest, c.interval), c.interval)
	}
	return shortest
}

// once calls the check once. A panic counts as a failure. So does a late result, even if it is nil.
func (h healthCheck) once(ctx context.Context) error {
	checkCtx, cancel := context.WithTimeout(ctx, h.interval)
	defer cancel()
	if err := recovering(func() error { return h.check(checkCtx) }); err != nil || checkCtx.Err() == nil {
		return err
	}
	return h.errTimeout()
}

func (h healthCheck) errTimeout() error { return fmt.Errorf("no answer within %v", h.interval) }

// await waits until all checks have succeeded in a row. It returns an error when ctx ends. It calls report when it finds
// a failing check, and the result of report when it no longer waits for that check.
func (checks healthChecks) await(ctx context.Context, report func(error) (recovered func())) error {
	for next, passed := 0, 0; passed < len(checks); next++ {
		hasFailed, err := checks[next%len(checks)].awaitOne(ctx, report)
		if err != nil {
			return err
		}
		if hasFailed {
			passed = 0 // the results of the others are old by now
		}
		passed++
	}
	return nil
}

// awaitOne is healthChecks.await for one check.
func (h healthCheck) awaitOne(ctx context.Context, report func(error) (recovered func())) (hasFailed bool, err error) {
	for ; ; hasFailed = true {
		err := h.once(ctx)
		if err == nil || ctx.Err() != nil {
			return hasFailed, ctx.Err()
		}
		if !hasFailed {
			defer report(err)()
		}
		if err := sleep(ctx, h.interval); err != nil {
			return true, err
		}
	}
}

// watch runs each check periodically until ctx ends, in goroutines of the given group. It cancels ctx when a check fails
// or times out.
func (checks healthChecks) watch(ctx context.Context, cancel context.CancelCauseFunc, group *sync.WaitGroup) {
	fail := func(err error) { cancel(fmt.Errorf("%w: %w", ErrUnhealthy, err)) } // the first cause wins
	for _, c := range checks {
		group.Go(func() {
			for sleep(ctx, c.interval) == nil {
				timeout := time.AfterFunc(c.interval, func() { fail(c.errTimeout()) }) // the check may never return
				err := c.once(ctx)
				timeout.Stop()
				if err != nil {
					fail(err)
				}
			}
		})
	}
}
