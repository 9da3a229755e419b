package node

import (
	"context"
	"errors"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Programs often pass Shutdown the context that their signal has just canceled. Shutdown may take one more second after
// its context has ended, and this file lets it hand over in that time.

// minHandoverTime is how long a replica or a client tries to hand over, however soon its context ends. It counts from
// the call, so a replica that has tried for longer keeps the whole second for unlocking its directory.
const minHandoverTime = 500 * time.Millisecond

// withMinHandoverTime calls handOver with a context that ends with ctx, but not before minHandoverTime has passed. That time
// counts from the call, or from the uptime that pacedUntil returns if that is later. The steps that have waited for their turn
// would otherwise get no time.
func withMinHandoverTime(ctx context.Context, env *proc.Env, pacedUntil func() time.Duration, handOver func(context.Context) error) error {
	start := env.Uptime()
	extra := func() time.Duration { return max(start, pacedUntil()) + minHandoverTime - env.Uptime() }
	return withExtraTime(ctx, env.Clock, extra, handOver)
}

// neverPaced is the pacedUntil of a client, whose steps wait for no turn.
func neverPaced() time.Duration { return 0 }

// maxPacedElectionTimeouts is how long a shutdown may space out the reconnects of clients, even without a deadline. It is half
// of the time that an instance has to hand over its vote.
const maxPacedElectionTimeouts = 15

// hurryInTime makes the fast tier stop spacing out its handovers once half of the time for a shutdown has passed.
func (r *Replica) hurryInTime(ctx context.Context) (stop func()) {
	limit := maxPacedElectionTimeouts * r.local.ElectionTimeout
	if deadline, ok := proc.CallerDeadline(ctx); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	timer, stopWatching := r.local.Clock.AfterFunc(limit, r.fast.Hurry), context.AfterFunc(ctx, r.fast.Hurry)
	return func() {
		timer.Stop()
		stopWatching()
	}
}

// withExtraTime calls handOver with a context that outlasts ctx. extra is called when ctx ends, and says by how long. If
// handOver fails after ctx has ended, the error matches ctx's error.
func withExtraTime(ctx context.Context, c clock.Clock, extra func() time.Duration, handOver func(context.Context) error) error {
	extended := &extendedContext{Context: context.WithoutCancel(ctx), original: ctx, done: make(chan struct{})}
	returned := make(chan struct{})
	defer close(returned)
	stop := context.AfterFunc(ctx, func() {
		defer close(extended.done)
		timer := c.Timer(extra())
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-returned:
		}
	})
	defer stop()
	err := handOver(extended)
	if ctxErr := ctx.Err(); err != nil && ctxErr != nil && !errors.Is(err, ctxErr) {
		return errs.WithContext(err, ctxErr)
	}
	return err
}

// An extendedContext ends later than the original context, but with the same error, since callers check for that error.
type extendedContext struct {
	context.Context // has only the values
	original        context.Context
	done            chan struct{}
}

func (c *extendedContext) Done() <-chan struct{} { return c.done }

func (c *extendedContext) Err() error {
	if !proc.IsClosed(c.done) {
		return nil
	}
	return c.original.Err()
}
