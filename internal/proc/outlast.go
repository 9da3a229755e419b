package proc

import (
	"context"
	"errors"
	"time"
)

// Outlast runs a call that ends holds with the given cause. Its caller may pass the context of one of these holds, which must not
// cut the call short. So the call ignores a cancellation with that cause, but keeps the deadline.
func Outlast(ctx context.Context, cause error, call func(context.Context) error) error {
	if ctx.Done() == nil || ctx.Err() != nil {
		return call(ctx)
	}
	c := &outlasting{Context: context.WithoutCancel(ctx), done: make(chan struct{})}
	returned := make(chan struct{})
	defer close(returned)
	defer context.AfterFunc(ctx, func() {
		if c.err = ctx.Err(); errors.Is(context.Cause(ctx), cause) {
			c.err = awaitDeadline(ctx, returned)
		}
		close(c.done)
	})()
	return call(c)
}

// awaitDeadline waits for the deadline of a context that was cancelled before it, or until returned is closed.
func awaitDeadline(ctx context.Context, returned <-chan struct{}) error {
	var expired <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		expired = time.After(time.Until(deadline))
	}
	select {
	case <-expired:
		return context.DeadlineExceeded
	case <-returned:
		return context.Canceled
	}
}

// An outlasting context can end with any error, which those of package context cannot.
type outlasting struct {
	context.Context
	done chan struct{}
	err  error // set before done is closed
}

func (c *outlasting) Done() <-chan struct{} { return c.done }

func (c *outlasting) Err() error {
	if IsClosed(c.done) {
		return c.err
	}
	return nil
}
