package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/quorumlock/quorumlock"
)

// overlap is what happens to a run while another of its job is under way.
type overlap int

const (
	overlapAllowed overlap = iota
	overlapSkips
	overlapWaits
)

// noteOverlap returns an option that changes nothing. Given last, it notes the
// singleton mode that the others have set, the scheduler's global ones included.
func noteOverlap(o *overlap) gocron.JobOption {
	// With no limit mode, the option sets only that the job is a singleton.
	return overlapOption(o, gocron.WithSingletonMode(0), gocron.WithSingletonMode(gocron.LimitModeReschedule))
}

// overlapOption is generic because gocron does not export the type that its options
// change.
func overlapOption[J any](o *overlap, singleton, reschedule func(*J, time.Time) error) func(*J, time.Time) error {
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

// hasOption reports whether j has all that the option sets in an empty job. gocron
// has no way to ask for a job's mode, and this one does not depend on the names of its
// private fields.
func hasOption[J any](j *J, option func(*J, time.Time) error) bool {
	var example J
	if option(&example, time.Time{}) != nil {
		return false
	}
	have := reflect.ValueOf(j).Elem()
	for field, want := range reflect.ValueOf(&example).Elem().Fields() {
		if !want.IsZero() && !want.Equal(have.FieldByIndex(field.Index)) {
			return false
		}
	}
	return true
}

// begin returns the lock that gocron holds during a run that was claimed.
func (p *plan) begin(ctx context.Context, name string) (gocron.Lock, error) {
	if p.overlap == overlapAllowed {
		return claimed{}, nil
	}
	begin := p.singleton.TryBegin
	if p.overlap == overlapWaits {
		begin = p.singleton.Begin
	}
	end, err := begin(ctx)
	switch {
	case err == nil:
		return running(end), nil
	case p.overlap == overlapSkips && errors.Is(err, quorumlock.ErrHeld):
		return nil, fmt.Errorf("%w: %q: %w", ErrTaken, name, err)
	}
	return nil, fmt.Errorf("%q: %w", name, err)
}

// running is the lock of a singleton job.
type running func(context.Context) error

func (end running) Unlock(ctx context.Context) error { return end(ctx) }
