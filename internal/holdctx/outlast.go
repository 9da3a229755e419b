package holdctx

import (
	"context"
	"errors"
	"time"
)

// Outlast runs a call that ends holds with the given cause. Its caller may pass the context of one of these holds, which must not
// cut the call short. So the call ignores a cancellation with that cause, and goes on until the deadline or the end of that
// context's parent.
func Outlast(ctx context.Context, cause error, call func(context.Context) error) error {
	if ctx.Done() == nil || ctx.Err() != nil {
		return call(ctx)
	}
	c := &outlasting{Context: context.WithoutCancel(ctx), done: make(chan struct{})}
	returned := make(chan struct{})
	defer close(returned)
	defer context.AfterFunc(ctx, func() {
		c.err = awaitOtherEnd(ctx, cause, returned)
		close(c.done)
	})()
	return call(c)
}

// awaitOtherEnd waits until a context that has ended would have done so without cause, or until returned is closed.
func awaitOtherEnd(ctx context.Context, cause error, returned <-chan struct{}) error {
	var expired <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		expired = time.After(time.Until(deadline))
	}
	for errors.Is(context.Cause(ctx), cause) {
		var parentDone <-chan struct{}
		if c := nearest(ctx); c != nil {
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

// An outlasting context can end with any error, which those of package context cannot.
type outlasting struct {
	context.Context
	done chan struct{}
	err  error // set before done is closed
}

func (c *outlasting) Done() <-chan struct{} { return c.done }

func (c *outlasting) Err() error {
	select {
	case <-c.done:
		return c.err
	default:
		return nil
	}
}
