package holdctx

import (
	"context"
	"errors"
	"time"
)

// IgnoreCause runs call with a context that is like ctx, but ignores a cancellation with the given cause. It is for
// operations that end holds (held locks), such as closing a session. ctx may be the context of one of those holds, in
// which case the operation would cancel itself. After such a cancellation, call's context ends only at ctx's deadline,
// or when the parent of the hold's context is canceled.
func IgnoreCause(ctx context.Context, cause error, call func(context.Context) error) error {
	if ctx.Done() == nil || ctx.Err() != nil {
		return call(ctx)
	}
	c := &settableErrContext{Context: context.WithoutCancel(ctx), done: make(chan struct{})}
	returned := make(chan struct{})
	defer close(returned)
	defer context.AfterFunc(ctx, func() {
		c.err = awaitOtherCause(ctx, cause, returned)
		close(c.done)
	})()
	return call(c)
}

// awaitOtherCause waits until ctx, which is already canceled, would have ended for a reason other than cause, or until
// returned is closed. It returns the context error for that reason.
func awaitOtherCause(ctx context.Context, cause error, returned <-chan struct{}) error {
	var expired <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		expired = time.After(time.Until(deadline))
	}
	for errors.Is(context.Cause(ctx), cause) {
		var parentDone <-chan struct{}
		if c := innermostHoldContext(ctx); c != nil {
			ctx, parentDone = c.parent, c.parent.Done()
		}
		select {
		case <-parentDone:
		case <-expired:
			return context.DeadlineExceeded
		case <-returned:
			return context.Canceled
		}
	}
	return ctx.Err()
}

// A settableErrContext is a context that is ended by hand, with an Err of the caller's choice. A cancel function from
// package context could report only Canceled, never DeadlineExceeded.
type settableErrContext struct {
	context.Context
	done chan struct{}
	err  error // set before done is closed
}

func (c *settableErrContext) Done() <-chan struct{} { return c.done }

func (c *settableErrContext) Err() error {
	select {
	case <-c.done:
		return c.err
	default:
		return nil
	}
}
