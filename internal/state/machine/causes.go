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

// ErrorOf returns the error that a cause of the rules stands for.
func ErrorOf(why lockfsm.Cause) error {
	switch why {
	case lockfsm.CauseHeld:
		return errs.ErrHeld
	case lockfsm.CauseQueueFull:
		return errs.ErrQueueFull
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		return errs.ErrMode
	case lockfsm.CausePermits:
		return errs.ErrPermits
	case lockfsm.CauseGone:
		return errs.ErrNotHeld
	case lockfsm.CauseMaxHold:
		return errs.ErrMaxHold
	case lockfsm.CauseJobs:
		return errs.ErrTooManyJobs
	case lockfsm.CauseNoWaiter:
		return errs.ErrNoWaiter
	case lockfsm.CauseRevoked:
		return errs.ErrRevoked
	case lockfsm.CauseClosed:
		return errs.ErrSessionClosed
	case lockfsm.CauseEnded:
		return link.ErrClaimEnded
	default:
		return errs.ErrSessionExpired
	}
}

// EndOf returns the error of a hold, a wait or a session that an effect ends.
func EndOf(e *lockfsm.Effect) error {
	if audit, ok := AuditOf(e.Note); ok {
		return &locktype.RevokedError{Audit: audit}
	}
	return ErrorOf(e.Cause)
}

// CauseOf returns a cause and a note of which EndOf makes err.
func CauseOf(err error) (why lockfsm.Cause, note string) {
	if r := (*locktype.RevokedError)(nil); errors.As(err, &r) {
		return lockfsm.CauseRevoked, r.By + "\x00" + r.Reason
	}
	if err != nil {
		for why = lockfsm.CauseHeld; ErrorOf(why) != err && why < lockfsm.CauseNoWaiter; why++ {
		}
	}
	return why, ""
}

// AuditOf returns what a note of the log says of who acted.
func AuditOf(note string) (a locktype.Audit, ok bool) {
	a.By, a.Reason, ok = strings.Cut(note, "\x00")
	return a, ok
}

// errOutgrown is why a replica stops at an entry or a snapshot of a higher feature level
// than it speaks.
func errOutgrown(level, speaks byte) error {
	return fmt.Errorf("%w: the cluster has reached feature level %d, and this version supports at most %d: "+
		"upgrade this replica", errs.ErrFormat, level, speaks)
}
