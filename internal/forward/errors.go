package forward

import (
	"errors"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// forwardedErrors are the errors that a forwarded call keeps matching, by their names on the wire.
var forwardedErrors = map[string]error{
	"not_held": errs.ErrNotHeld, "invalid": errs.ErrInvalid, "busy": errs.ErrBusy, "no_quorum": errs.ErrNoQuorum, "format": errs.ErrFormat,
	"transfer": errs.ErrTransfer, "not_member": errs.ErrNotMember, "last_voter": errs.ErrLastVoter, "majority": errs.ErrMajority,
	"unfinished": errs.ErrUnfinished, "backup": errs.ErrBackup,
}

// A callResult is the outcome of a forwarded call. It is an error unless Text is empty.
type callResult struct {
	Text    string   `json:"text,omitempty"`
	Matches []string `json:"matches,omitempty"` // keys of forwardedErrors
}

func (r *callResult) Error() string { return r.Text }

func (r *callResult) Unwrap() (all []error) {
	for _, name := range r.Matches {
		if err := forwardedErrors[name]; err != nil {
			all = append(all, err)
		}
	}
	return all
}

// serviceErrors are the errors that a serviceError keeps matching, by their names on the wire.
var serviceErrors = map[string]error{
	"no_quorum": errs.ErrNoQuorum, "busy": errs.ErrBusy, "quota": errs.ErrQuota, "queue_full": errs.ErrQueueFull, "held": errs.ErrHeld,
	"not_held": errs.ErrNotHeld, "claim_ended": link.ErrClaimEnded, "mode": errs.ErrMode, "permits": errs.ErrPermits,
	"session_expired": errs.ErrSessionExpired, "session_closed": errs.ErrSessionClosed, "invalid": errs.ErrInvalid, "format": errs.ErrFormat,
}

// A serviceError has all that package remote reads from an error.
type serviceError struct {
	Text    string               `json:"text"`
	Matches []string             `json:"matches,omitempty"` // keys of serviceErrors
	Held    *locktype.HeldError  `json:"held,omitempty"`
	Quota   *locktype.QuotaError `json:"quota,omitempty"`
}

func (e *serviceError) Error() string { return e.Text }

func (e *serviceError) Unwrap() (all []error) {
	if e.Held != nil {
		all = append(all, e.Held)
	}
	if e.Quota != nil {
		all = append(all, e.Quota)
	}
	for _, name := range e.Matches {
		if err := serviceErrors[name]; err != nil {
			all = append(all, err)
		}
	}
	return all
}

func newServiceError(err error) *serviceError {
	e := &serviceError{Text: err.Error()}
	errors.As(err, &e.Held)
	errors.As(err, &e.Quota)
	for name, target := range serviceErrors {
		if errors.Is(err, target) {
			e.Matches = append(e.Matches, name)
		}
	}
	return e
}
