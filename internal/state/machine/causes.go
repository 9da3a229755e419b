package machine

import (
	"errors"
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// ErrorOf maps a cause, the state machine's code for why a request failed or a hold ended, to the API error.
func ErrorOf(cause lockfsm.Cause) error {
	switch cause {
	case lockfsm.CauseHeld:
		return errs.ErrHeld
	case lockfsm.CauseQueueFull:
		return errs.ErrQueueFull
	case lockfsm.CauseModeConflict, lockfsm.CauseLimitMismatch:
		return errs.ErrMode
	case lockfsm.CauseInvalidPermits:
		return errs.ErrPermits
	case lockfsm.CauseNotFound:
		return errs.ErrNotHeld
	case lockfsm.CauseMaxHold:
		return errs.ErrMaxHold
	case lockfsm.CauseTooManyJobs:
		return errs.ErrTooManyJobs
	case lockfsm.CauseNoWaiter:
		return errs.ErrNoWaiter
	case lockfsm.CauseRevoked:
		return errs.ErrRevoked
	case lockfsm.CauseClosed:
		return errs.ErrSessionClosed
	case lockfsm.CauseRequestEnded: // a retry of a claim (lock request) that has already ended
		return link.ErrClaimEnded
	default:
		return errs.ErrSessionExpired
	}
}

// EffectError returns the API error for an effect (a result of applying a log entry) that ends a hold, a wait or a
// session.
func EffectError(e *lockfsm.Effect) error {
	if audit, ok := AuditOf(e.Note); ok {
		return &locktype.RevokedError{Audit: audit}
	}
	return ErrorOf(e.Cause)
}

// CauseForError is the inverse of EffectError: it returns a cause and a note that map to err. It returns the zero cause
// for nil.
//
// It tries the causes from CauseHeld to CauseNoWaiter in numeric order, and returns the first that matches. Later
// causes, such as CauseRequestEnded, are never returned. An error that matches none yields CauseNoWaiter, only because
// that is the last cause tried.
func CauseForError(err error) (cause lockfsm.Cause, note string) {
	if r := (*locktype.RevokedError)(nil); errors.As(err, &r) {
		return lockfsm.CauseRevoked, r.By + "\x00" + r.Reason
	}
	if err != nil {
		const first, last = lockfsm.CauseHeld, lockfsm.CauseNoWaiter // the range of causes to try
		for cause = first; ErrorOf(cause) != err && cause < last; cause++ {
		}
	}
	return cause, ""
}

// AuditOf returns who forced an action, such as a revocation, and why. An effect's note has the two separated by a zero
// byte. It returns false for any other note.
func AuditOf(note string) (a locktype.Audit, ok bool) {
	a.By, a.Reason, ok = strings.Cut(note, "\x00")
	return a, ok
}

// errUnsupportedLevel returns the error of a replica that halted at an entry or a snapshot above its highest supported
// feature level.
func errUnsupportedLevel(level, maxLevel byte) error {
	return fmt.Errorf("%w: the cluster has reached feature level %d, and this version supports at most %d: "+
		"upgrade this replica", errs.ErrFormat, level, maxLevel)
}
