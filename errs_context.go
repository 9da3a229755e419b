package quorumlock

// ctxError joins the library's own error with that of the caller's ctx, so that
// errors.Is finds both.
type ctxError struct {
	err    error
	ctxErr error
}

func (e *ctxError) Error() string { return e.err.Error() + ": " + e.ctxErr.Error() }

func (e *ctxError) Unwrap() []error { return []error{e.err, e.ctxErr} }
