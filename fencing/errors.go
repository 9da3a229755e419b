package fencing

import (
	"errors"
	"fmt"
)

var (
	// ErrStale is returned when a token is older than one already admitted for
	// the resource: its holder lost the lock, and must stop. A retry cannot
	// succeed. The error is a *StaleError.
	ErrStale = errors.New("fencing: stale token")
	// ErrToken reports an unusable token: the zero token, text that does not parse as a token, or a token that is too
	// large for a Guard (the check in front of a store) to record.
	ErrToken = errors.New("fencing: not a token")
	// ErrResource is returned for a resource name that is empty or longer than
	// MaxResourceLen bytes.
	ErrResource = errors.New("fencing: bad resource name")
)

// StaleError reports the rejected token and the newer one that was admitted. It matches ErrStale.
type StaleError struct {
	Resource  string
	Presented Token // the rejected token
	// Admitted is the highest token admitted so far, or zero if the guard could not determine it.
	Admitted Token
}

// implausibleGap is a distance of about four billion grants. Two tokens that are further apart probably come from
// different clusters.
const implausibleGap = 1 << 32

func (e *StaleError) Error() string {
	if e.Admitted.IsZero() {
		return fmt.Sprintf("%v %d for %s: a newer one was admitted", ErrStale, e.Presented, quoteTruncated(e.Resource))
	}
	text := fmt.Sprintf("%v %d for %s: %d was admitted", ErrStale, e.Presented, quoteTruncated(e.Resource), e.Admitted)
	if e.Admitted > e.Presented && e.Admitted-e.Presented > implausibleGap {
		text += ". The gap is so large that one of the two tokens may come from another cluster. " +
			"Does another system write this resource? Does this process use Dev or locktest, whose tokens are lower than those of production? " +
			"See docs/FENCING.md, \"Tokens from another cluster\""
	}
	return text
}

// Unwrap returns ErrStale.
func (e *StaleError) Unwrap() error { return ErrStale }
