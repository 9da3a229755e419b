package main

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
)

// A serverHost is a system whose server is a further process.
type serverHost interface{ serverPID() int }

// start returns when an order begins, on this process's monotonic clock.
func (o order) start() time.Time {
	if o.At.IsZero() {
		return time.Now()
	}
	return time.Now().Add(time.Until(o.At))
}

// soon is a start that several processes can all keep.
func soon() time.Time { return time.Now().Add(30 * time.Millisecond) }

// meter sets cpu_percent to what this process and the server of s, if any, take of one processor in the measured
// window of an order. Only Linux reports it.
func (o order) meter(ctx context.Context, s system, values map[string]float64) {
	spent := func() (time.Duration, bool) {
		own, ok := processorTime()
		if h, hosts := s.(serverHost); hosts {
			server, known := processorTimeOf(h.serverPID())
			return own + server, ok && known
		}
		return own, ok
	}
	from := o.start().Add(o.Warm)
	wait(ctx, time.Until(from))
	before, ok := spent()
	began := time.Now()
	wait(ctx, time.Until(from.Add(o.For)))
	if after, still := spent(); ok && still {
		values["cpu_percent"] = 100 * (after - before).Seconds() / time.Since(began).Seconds()
	}
}

// timeCallers runs callers at once, and returns the processor time that this process has spent meanwhile. Only Linux reports
// that, so elsewhere it returns the elapsed time.
func timeCallers(n int, call func(caller int) error) (time.Duration, error) {
	began := time.Now()
	before, _ := processorTime()
	var callers errgroup.Group
	for caller := range n {
		callers.Go(func() error { return call(caller) })
	}
	err := callers.Wait()
	if after, ok := processorTime(); ok {
		return after - before, err
	}
	return time.Since(began), err
}
