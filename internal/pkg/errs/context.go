package errs

import (
	"errors"
	"strings"
)

// ctxError joins an error of the library with the error of the caller's context, so that errors.Is matches both.
type ctxError struct {
	err    error
	ctxErr error
}

// WithContext returns an error that matches both err and ctxErr.
func WithContext(err, ctxErr error) error { return &ctxError{err, ctxErr} }

func (e *ctxError) Error() string {
	suffix := ": " + e.ctxErr.Error()
	return strings.TrimSuffix(e.err.Error(), suffix) + suffix // err may report a timeout of its own
}

func (e *ctxError) Unwrap() []error { return []error{e.err, e.ctxErr} }

// ReplaceContextError replaces the context error in an error from WithContext. It returns any other error unchanged.
func ReplaceContextError(err, ctxErr error) error {
	if joined, ok := errors.AsType[*ctxError](err); ok {
		return WithContext(joined.err, ctxErr)
	}
	return err
}

// HeldWithContext returns a copy of held, a *locktype.HeldError, that also matches ctxErr. It is used when a context
// ends the wait for a lock. It is a variable that package locktype sets, because an exported function in that package
// would be public API.
var HeldWithContext func(held, ctxErr error) error
