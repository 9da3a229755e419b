package errs

import "errors"

// ctxError joins the library's own error with that of the caller's ctx, so that
// errors.Is finds both.
type ctxError struct {
	err    error
	ctxErr error
}

// WithContext returns an error that matches both err and ctxErr.
func WithContext(err, ctxErr error) error { return &ctxError{err, ctxErr} }

func (e *ctxError) Error() string { return e.err.Error() + ": " + e.ctxErr.Error() }

func (e *ctxError) Unwrap() []error { return []error{e.err, e.ctxErr} }

// ReplaceContext returns err with another ctx error, if WithContext made it.
func ReplaceContext(err, ctxErr error) error {
	if late, ok := errors.AsType[*ctxError](err); ok {
		return WithContext(late.err, ctxErr)
	}
	return err
}

// EndWait returns a copy of held, a *locktype.HeldError, for a wait that a context ended: it matches ctxErr too. Package locktype
// sets the function, since a setter there would be public API.
var EndWait func(held, ctxErr error) error
