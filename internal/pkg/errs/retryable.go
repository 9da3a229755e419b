package errs

import (
	"context"
	"errors"
	"slices"
)

// Retryable implements quorumlock.Retryable.
func Retryable(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	if _, byLoss := errors.AsType[*canceledByLoss](err); is(context.Canceled) && !byLoss {
		return false
	}
	return !slices.ContainsFunc(final, is) && slices.ContainsFunc(passing, is)
}

var (
	// final are errors after which what else an error matches does not count.
	final = []error{ErrClosed, ErrTakenOver, ErrRemoved, ErrWiped, ErrFormat, ErrDirectory}

	passing = []error{
		ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
		ErrTransfer, ErrReplicaAlive, ErrMajority, ErrUnfinished, ErrTickAhead,
		ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired, ErrSessionClosed,
		context.DeadlineExceeded,
	}
)

// CanceledByLoss joins a loss with the error of a function whose context that loss has canceled. Retryable ignores this cancellation.
func CanceledByLoss(err, lost error) error { return &canceledByLoss{err, lost} }

type canceledByLoss struct{ err, lost error }

func (e *canceledByLoss) Error() string { return errors.Join(e.err, e.lost).Error() }

func (e *canceledByLoss) Unwrap() []error { return []error{e.err, e.lost} }
