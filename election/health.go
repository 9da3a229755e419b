package election

import (
	"context"
	"fmt"
	"time"
)

// A healthCheck holds the arguments of the option Health. The zero value always passes.
type healthCheck struct {
	check    func(context.Context) error
	interval time.Duration
}

// once calls the health check once. A late result counts as a failure, even if it is nil.
func (h healthCheck) once(ctx context.Context) error {
	checkCtx, cancel := context.WithTimeout(ctx, h.interval)
	defer cancel()
	if err := h.check(checkCtx); err != nil || checkCtx.Err() == nil {
		return err
	}
	return h.errTimeout()
}

func (h healthCheck) errTimeout() error { return fmt.Errorf("no answer within %v", h.interval) }

// await waits until the health check succeeds. It returns an error when ctx ends. It calls report for the first failure,
// and the result of report before it returns.
func (h healthCheck) await(ctx context.Context, report func(error) (recovered func())) error {
	if h.check == nil {
		return nil
	}
	for reported := false; ; reported = true {
		err := h.once(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			return nil
		}
		if !reported {
			defer report(err)()
		}
		if sleep(ctx, h.interval) != nil {
			return ctx.Err()
		}
	}
}

// watch runs the health check periodically, and cancels ctx when the check fails or times out. The returned function
// cancels ctx and waits for the checks to stop.
func (h healthCheck) watch(ctx context.Context, cancel context.CancelCauseFunc) (stop func()) {
	if h.check == nil {
		return func() { cancel(nil) }
	}
	fail := func(err error) { cancel(fmt.Errorf("%w: %w", ErrUnhealthy, err)) } // the first cause wins
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for sleep(ctx, h.interval) == nil {
			timeout := time.AfterFunc(h.interval, func() { fail(h.errTimeout()) }) // the check may never return
			err := h.once(ctx)
			timeout.Stop()
			if err != nil {
				fail(err)
			}
		}
	}()
	return func() {
		cancel(nil)
		<-stopped
	}
}
