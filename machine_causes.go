package quorumlock

import (
	"errors"
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

// errorOf returns the error that a cause of the rules stands for.
func errorOf(why lockfsm.Cause) error {
	switch why {
	case lockfsm.CauseHeld:
		return ErrHeld
	case lockfsm.CauseQueueFull:
		return ErrQueueFull
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		return ErrMode
	case lockfsm.CausePermits:
		return ErrPermits
	case lockfsm.CauseGone:
		return ErrNotHeld
	case lockfsm.CauseMaxHold:
		return ErrMaxHold
	case lockfsm.CauseJobs:
		return ErrTooManyJobs
	case lockfsm.CauseNoWaiter:
		return ErrNoWaiter
	case lockfsm.CauseRevoked:
		return ErrRevoked
	case lockfsm.CauseClosed:
		return ErrSessionClosed
	case lockfsm.CauseEnded:
		return link.ErrClaimEnded
	default:
		return ErrSessionExpired
	}
}

// endOf returns the error of a hold, a wait or a session that an effect ends.
func endOf(e *lockfsm.Effect) error {
	if audit, ok := auditOf(e.Note); ok {
		return &RevokedError{Audit: audit}
	}
	return errorOf(e.Cause)
}

// causeOf returns a cause and a note of which endOf makes err.
func causeOf(err error) (why lockfsm.Cause, note string) {
	if r := (*RevokedError)(nil); errors.As(err, &r) {
		return lockfsm.CauseRevoked, r.By + "\x00" + r.Reason
	}
	if err != nil {
		for why = lockfsm.CauseHeld; errorOf(why) != err && why < lockfsm.CauseNoWaiter; why++ {
		}
	}
	return why, ""
}

// auditOf returns what a note of the log says of who acted.
func auditOf(note string) (a Audit, ok bool) {
	a.By, a.Reason, ok = strings.Cut(note, "\x00")
	return a, ok
}

// errOutgrown is why a replica stops at an entry or a snapshot of a higher feature level
// than it speaks.
func errOutgrown(level, speaks byte) error {
	return fmt.Errorf("%w: the cluster has reached feature level %d, and this version supports at most %d: "+
		"upgrade this replica", ErrFormat, level, speaks)
}
