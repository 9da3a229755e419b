package errs

import (
	"context"
	"errors"
	"slices"
)

// Retryable implements quorumlock.Retryable.
func Retryable(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return !slices.ContainsFunc(final, is) && slices.ContainsFunc(passing, is)
}

var (
	// final are errors after which what else an error matches does not count.
	final = []error{ErrClosed, ErrTakenOver, ErrRemoved, ErrWiped, ErrFormat, ErrDirectory, context.Canceled}

	passing = []error{
		ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
		ErrTransfer, ErrReplicaAlive, ErrMajority, ErrUnfinished, ErrTickAhead,
		ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired, ErrSessionClosed,
		context.DeadlineExceeded,
	}
)
