// Package holdctx makes the contexts of holds. Their Err reads the clock, so it is right in a process that has just woken from a
// suspension, before any timer has run. Modules share this package, so that holds of any kind nest.
package holdctx

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A Hold is anything that ends by the clock: a hold or a term. Err returns why it has ended.
type Hold interface{ Err() error }

// With returns a copy of parent whose Err checks h, and the holds of all its ancestors. The caller calls end when h ends, so that
// Done is closed even if nobody calls Err.
func With(parent context.Context, h Hold) (ctx context.Context, end context.CancelCauseFunc) {
	inner, end := context.WithCancelCause(parent)
	return &holdContext{Context: inner, parent: parent, hold: h, end: end, outer: nearest(parent)}, end
}

// JoinLoss returns the error of a Do whose lock was lost. ctx is the caller's, and err the function's. If the caller has not canceled
// ctx, a context.Canceled in err comes from the loss, and does not keep the call from being retried.
func JoinLoss(ctx context.Context, err, lost error) error {
	if errors.Is(err, lost) { // the function has returned the cause of its context
		return err
	}
	nearest(ctx).refresh()
	if errors.Is(err, context.Canceled) && !errors.Is(ctx.Err(), context.Canceled) {
		return errs.CanceledByLoss(err, lost)
	}
	return errors.Join(err, lost)
}

type holdContext struct {
	context.Context
	parent context.Context
	hold   Hold
	end    context.CancelCauseFunc
	outer  *holdContext // the nearest ancestor, or nil
}

type key struct{}

// nearest finds a holdContext by Value, since the contexts of the standard library do not pass Err on to their parents.
func nearest(ctx context.Context) *holdContext {
	c, _ := ctx.Value(key{}).(*holdContext)
	return c
}

func (c *holdContext) Value(k any) any {
	if k == (key{}) {
		return c
	}
	return c.Context.Value(k)
}

func (c *holdContext) Err() error {
	if err := c.Context.Err(); err != nil {
		return err
	}
	if err := c.hold.Err(); err != nil {
		go c.end(err) // it calls the parent afterwards, which may be a type of the program's that blocks
		<-c.Done()
	} else {
		// The loss of the outer hold arrives by ordinary cancellation, so context.WithoutCancel still stops it.
		c.outer.refresh()
	}
	return c.Context.Err()
}

// refresh cancels c and its descendants if its hold, or an outer one, has ended. c may be nil.
func (c *holdContext) refresh() {
	if c != nil {
		// Unlike Err, Cause takes the mutex that a cancellation holds until it has reached all descendants.
		_ = context.Cause(c)
	}
}
