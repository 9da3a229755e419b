package quorumlock

import "errors"

// ctxError joins the library's own error with that of the caller's ctx, so that
// errors.Is finds both.
type ctxError struct {
	err    error
	ctxErr error
}

// withCtx returns an error that matches both err and ctxErr.
func withCtx(err, ctxErr error) error { return &ctxError{err, ctxErr} }

// replaceCtx returns err with another ctx error, if withCtx made it.
func replaceCtx(err, ctxErr error) error {
	if late, ok := errors.AsType[*ctxError](err); ok {
		return withCtx(late.err, ctxErr)
	}
	return err
}

func (e *ctxError) Error() string { return e.err.Error() + ": " + e.ctxErr.Error() }

func (e *ctxError) Unwrap() []error { return []error{e.err, e.ctxErr} }
