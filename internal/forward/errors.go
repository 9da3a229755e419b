package forward

import (
	"errors"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// errorsByName has the errors that a forwarded call can keep matching, by their names on the wire.
var errorsByName = map[string]error{
	"backup":          errs.ErrBackup,
	"busy":            errs.ErrBusy,
	"claim_ended":     link.ErrClaimEnded,
	"format":          errs.ErrFormat,
	"held":            errs.ErrHeld,
	"invalid":         errs.ErrInvalid,
	"last_voter":      errs.ErrLastVoter,
	"majority":        errs.ErrMajority,
	"mode":            errs.ErrMode,
	"no_quorum":       errs.ErrNoQuorum,
	"not_held":        errs.ErrNotHeld,
	"not_member":      errs.ErrNotMember,
	"permits":         errs.ErrPermits,
	"queue_full":      errs.ErrQueueFull,
	"quota":           errs.ErrQuota,
	"session_closed":  errs.ErrSessionClosed,
	"session_expired": errs.ErrSessionExpired,
	"transfer":        errs.ErrTransfer,
	"unfinished":      errs.ErrUnfinished,
}

// Each kind of call sends only its own names. Another name would change what its errors match.
var (
	adminErrorNames = []string{
		"not_held", "invalid", "busy", "no_quorum", "format", "transfer", "not_member", "last_voter", "majority",
		"unfinished", "backup",
	}
	serviceErrorNames = []string{
		"no_quorum", "busy", "quota", "queue_full", "held", "not_held", "claim_ended", "mode", "permits",
		"session_expired", "session_closed", "invalid", "format",
	}
)

// A wireError is the error of a forwarded call. Different releases exchange it, so its keys must not change.
type wireError struct {
	Text    string   `json:"text,omitempty"`
	Matches []string `json:"matches,omitempty"` // keys of errorsByName; a later release may send others

	// Only the lock service sends these details, which package remote reads.
	Held  *locktype.HeldError  `json:"held,omitempty"`
	Quota *locktype.QuotaError `json:"quota,omitempty"`
}

// newWireError keeps the text of err, and those of the named errors that it matches.
func newWireError(err error, names []string) *wireError {
	e := &wireError{Text: err.Error()}
	for _, name := range names {
		if errors.Is(err, errorsByName[name]) {
			e.Matches = append(e.Matches, name)
		}
	}
	return e
}

func newServiceError(err error) *wireError {
	e := newWireError(err, serviceErrorNames)
	errors.As(err, &e.Held)
	errors.As(err, &e.Quota)
	return e
}

func (e *wireError) Error() string { return e.Text }

func (e *wireError) Unwrap() (all []error) {
	if e.Held != nil {
		all = append(all, e.Held)
	}
	if e.Quota != nil {
		all = append(all, e.Quota)
	}
	for _, name := range e.Matches {
		if err := errorsByName[name]; err != nil {
			all = append(all, err)
		}
	}
	return all
}
