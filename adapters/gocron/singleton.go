package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/quorumlock/quorumlock"
)

// overlapPolicy says what happens to a run while another run of the same job is in progress.
type overlapPolicy int

const (
	overlapAllowed overlapPolicy = iota // not a singleton job
	overlapSkips                        // gocron.LimitModeReschedule
	overlapWaits                        // gocron.LimitModeWait
)

// detectOverlapPolicy returns a job option that stores in o the singleton mode that the other options have set,
// including the scheduler's global options. It must be passed last, and does not change the job.
func detectOverlapPolicy(o *overlapPolicy) gocron.JobOption {
	// With limit mode 0, the option only marks the job as a singleton.
	return overlapOption(o, gocron.WithSingletonMode(0), gocron.WithSingletonMode(gocron.LimitModeReschedule))
}

// overlapOption implements detectOverlapPolicy. It is generic because gocron does not export the type that its options
// modify.
func overlapOption[J any](o *overlapPolicy, singleton, reschedule func(*J, time.Time) error) func(*J, time.Time) error {
	return func(j *J, _ time.Time) error {
		switch {
		case hasOption(j, reschedule):
			*o = overlapSkips
		case hasOption(j, singleton):
			*o = overlapWaits
		}
		return nil
	}
}

// beginRun returns the lock that gocron holds during a run. This process must already have claimed the run, so that the
// application's other processes skip it. For a singleton job, beginRun acquires a cluster lock.
func (js *jobState) beginRun(ctx context.Context, name string) (gocron.Lock, error) {
	if js.overlapPolicy == overlapAllowed {
		return noopLock{}, nil
	}
	begin := js.singleton.TryBegin
	if js.overlapPolicy == overlapWaits {
		begin = js.singleton.Begin
	}
	end, err := begin(ctx)
	switch {
	case err == nil:
		return singletonLock(end), nil
	case js.overlapPolicy == overlapSkips && errors.Is(err, quorumlock.ErrHeld):
		// An earlier run still holds the lock, so this run is skipped. That is normal: wrapping ErrTaken keeps the
		// error from being passed to Options.OnError.
		return nil, fmt.Errorf("%w: %q: %w", ErrTaken, name, err)
	}
	return nil, fmt.Errorf("%q: %w", name, err)
}

// singletonLock is the gocron.Lock of a singleton job. Calling it releases the cluster lock.
type singletonLock func(context.Context) error

func (end singletonLock) Unlock(ctx context.Context) error { return end(ctx) }
