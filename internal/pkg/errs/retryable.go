package errs

import (
	"context"
	"errors"
	"slices"
)

// Retryable reports whether a call that failed with err may succeed when repeated. It implements quorumlock.Retryable.
func Retryable(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	if _, byLoss := errors.AsType[*canceledByLoss](err); is(context.Canceled) && !byLoss {
		return false
	}
	return !slices.ContainsFunc(permanentErrors, is) && slices.ContainsFunc(transientErrors, is)
}

var (
	// permanentErrors rule out a retry, even if the error also matches one of transientErrors.
	permanentErrors = []error{
		ErrClosed,
		ErrTakenOver,                      // another process has connected with this client's identity
		ErrRemoved,                        // this replica was removed from the cluster
		ErrWiped, ErrFormat, ErrDirectory, // the data is erased or unreadable, or its directory is unusable
	}

	// transientErrors may clear without intervention, so a retry can succeed.
	transientErrors = []error{
		ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
		ErrTransfer,                                 // a transfer of Raft leadership failed
		ErrReplicaAlive, ErrMajority, ErrUnfinished, // a membership change is not safe yet, or not complete yet
		ErrTickAhead, // a run of a scheduled job was claimed too early
		ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired, ErrSessionClosed,
		context.DeadlineExceeded,
	}
)

// CanceledByLoss joins lost, the reason why a lock was lost, with err, the error of a function whose context was
// canceled by that loss. Retryable ignores the context.Canceled in such an error.
func CanceledByLoss(err, lost error) error { return &canceledByLoss{err, lost} }

type canceledByLoss struct{ err, lost error }

func (e *canceledByLoss) Error() string { return errors.Join(e.err, e.lost).Error() }

func (e *canceledByLoss) Unwrap() []error { return []error{e.err, e.lost} }
