package election

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// flushLimit is how long the end of Run waits for a logger that is slow.
const flushLimit = time.Second

// releaseLimit is how long Run waits for the cluster to confirm that it has given up
// the lead, whatever has become of its ctx. It goes on in the background after that.
const releaseLimit = 5 * time.Second

// Run campaigns, calls lead while this replica leads, and repeats that until ctx ends or
// lead stops it.
//
// The context given to lead ends with the term: when the leadership is lost, resigned or
// handed over, when ctx ends, or when the replica is unhealthy. Run releases the lock only
// after lead has returned, and waits up to 5 s for the release even if ctx has ended, unless
// its replica finds that it has no quorum. So a clean stop hands over as fast as lead returns.
// OnIgnored reports a lead that ignores its context. If lead panics, the lock is released and
// the panic continues.
//
// The result of lead decides what follows:
//
//   - ErrStop: Run returns nil.
//   - nil: this replica joins the end of the queue and campaigns again.
//   - any error after the term had ended, and one that matches quorumlock.ErrLost or
//     fencing.ErrStale: the leadership was lost, which is no error of Run. It is logged,
//     and Run campaigns again.
//   - another error: Run returns it, unless Retry is set.
//
// Before it campaigns again, Run pauses for some 50 ms, and for up to 2 s when terms are
// lost in quick succession. When ctx ends, Run returns an error that matches ctx's error,
// joined with lead's own error if that is another one. Other errors are those of Acquire
// that a retry cannot help: ErrInvalid, also for a nil lead, ErrMode, ErrClosed, and others
// that end a node.
func Run(ctx context.Context, node *quorumlock.Node, name string, lead func(ctx context.Context, term *Term) error, opts ...Option) error {
	switch {
	case ctx == nil:
		return errNil("ctx")
	case lead == nil:
		return errNil("fn")
	}
	r := &runner{node: node, name: name, lead: lead, config: configOf(opts)}
	log := logqueue.New(r.log)
	r.log = log.With("election", name)
	defer func() { logqueue.Flush(r.log, flushLimit) }()
	for {
		begun := time.Now()
		next, err := r.campaign(ctx)
		if next == stop {
			return err
		}
		if err := r.pause(ctx, next == after, time.Since(begun)); err != nil {
			return err
		}
	}
}

type runner struct {
	node *quorumlock.Node
	name string
	lead func(context.Context, *Term) error
	config
	failures int // in a row
}

// A verdict is what comes after a campaign.
type verdict uint8

const (
	stop  verdict = iota // Run returns
	again                // another campaign
	after                // another campaign, later: this one failed
)

// campaign is one campaign, and one term if it is won.
func (r *runner) campaign(ctx context.Context) (verdict, error) {
	if err := r.awaitHealth(ctx); err != nil {
		return stop, err
	}
	life, end := context.WithCancelCause(ctx)
	defer r.watchHealth(life, end)()
	hold, err := r.node.Acquire(life, r.name, quorumlock.Value(r.value))
	switch {
	case err == nil:
		return r.serve(ctx, newTerm(r.node, hold, life, end))
	case ctx.Err() != nil:
		return stop, withCtxError(ctx, err)
	case life.Err() != nil:
		r.log.Warn("left the wait queue", "err", context.Cause(life))
		return again, nil
	case quorumlock.Retryable(err):
		r.log.Warn("campaign failed", "err", err)
		return after, nil
	}
	return stop, err
}

// withCtxError returns err with ctx's error, which it may match already.
func withCtxError(ctx context.Context, err error) error {
	if err == nil {
		return fmt.Errorf("election: ctx ended while leading: %w", ctx.Err())
	}
	if errors.Is(err, ctx.Err()) {
		return err
	}
	return errors.Join(err, ctx.Err())
}

// serve is one term. Whatever becomes of the function, a panic included, the lock is
// given up after it and not before.
func (r *runner) serve(ctx context.Context, t *Term) (verdict, error) {
	t.run = true
	returned := make(chan struct{})
	var watched sync.WaitGroup
	watched.Go(func() { r.watch(t, returned) })
	if r.yield != nil {
		watched.Go(func() { r.heed(t, returned) })
	}
	defer func() {
		close(returned)
		t.over(ErrResigned)
		detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseLimit)
		defer cancel()
		detached, stop := link.WithQuorum(detached, r.node) // or the last replicas to stop would wait in vain
		defer stop()
		err := t.giveUp(detached)
		r.log.Info("term ended", "token", t.Token(), "cause", context.Cause(t.ctx), "release", err)
		watched.Wait()
	}()
	if t.Err() != nil {
		return r.next(ctx, t, nil) // it was granted at the very moment at which it had to end
	}
	r.log.Info("term began", "token", t.Token())
	return r.next(ctx, t, r.lead(t.ctx, t))
}

// next decides what comes after the function has returned.
func (r *runner) next(ctx context.Context, t *Term, err error) (verdict, error) {
	ended := t.Err()
	switch {
	case errors.Is(err, ErrStop):
		return stop, nil
	case ctx.Err() != nil:
		return stop, withCtxError(ctx, err)
	case errors.Is(ended, ErrResigned), errors.Is(ended, ErrUnhealthy), ended == nil && err == nil:
		if err != nil {
			r.log.Info("function returned after its term ended", "err", err)
		}
		return again, nil
	case ended != nil, errors.Is(err, quorumlock.ErrLost), errors.Is(err, fencing.ErrStale):
		r.log.Warn("leadership lost", "cause", ended, "err", err)
		return after, nil
	case r.retry:
		r.log.Error("function failed", "err", err)
		return after, nil
	}
	return stop, err
}

// heed ends the term when someone asks for it and the function of Yield agrees.
func (r *runner) heed(t *Term, returned <-chan struct{}) {
	requests := t.YieldRequests()
	for t.Err() == nil {
		select {
		case <-t.Done():
		case <-returned:
			return
		case req := <-requests:
			if r.yield(req) {
				t.over(fmt.Errorf("%w: asked by %q: %q", ErrResigned, req.By, req.Reason))
			}
		}
	}
}

// watch reports a function that ignores that its term has ended.
func (r *runner) watch(t *Term, returned <-chan struct{}) {
	select {
	case <-t.Done():
	case <-returned:
		return
	}
	grace := time.NewTimer(r.grace)
	defer grace.Stop()
	select {
	case <-returned:
	case <-grace.C:
		r.log.LogAttrs(context.Background(), slog.LevelError, "function ignores that its term has ended",
			slog.Any("token", t.Token()), slog.Any("cause", t.Err()), slog.Duration("for", r.grace))
		if r.stuck != nil {
			r.stuck.Store(t, t.Name())
			defer func() {
				<-returned
				r.stuck.Delete(t)
			}()
		}
		if r.ignored != nil {
			r.ignored(t)
		}
	}
}

// pause waits before the next campaign: the longer, the more of them failed in a row.
// It returns an error when ctx ends.
func (r *runner) pause(ctx context.Context, failed bool, lasted time.Duration) error {
	if !failed || lasted > r.most {
		r.failures = 0
	}
	d := min(leastPause<<min(r.failures, 20), r.most)
	if failed {
		r.failures++
	}
	timer := time.NewTimer(d/2 + rand.N(d))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return withCtxError(ctx, ctx.Err())
	}
}

// checkHealth calls the check once. A late answer is a failure, whatever it says.
func (r *runner) checkHealth(ctx context.Context) error {
	bounded, cancel := context.WithTimeout(ctx, r.every)
	defer cancel()
	if err := r.health(bounded); err != nil || bounded.Err() == nil {
		return err
	}
	return r.errLate()
}

func (r *runner) errLate() error { return fmt.Errorf("no answer within %v", r.every) }

// awaitHealth waits until the check succeeds. It returns an error when ctx ends.
func (r *runner) awaitHealth(ctx context.Context) error {
	if r.health == nil {
		return nil
	}
	for told := false; ; told = true {
		err := r.checkHealth(ctx)
		if ctx.Err() != nil {
			return withCtxError(ctx, ctx.Err())
		}
		if err == nil {
			return nil
		}
		if !told {
			r.log.Warn("unhealthy, not campaigning", "err", err)
		}
		if sleep(ctx, r.every) != nil {
			return withCtxError(ctx, ctx.Err())
		}
	}
}

// watchHealth ends a life when the check fails, or takes too long, until the function
// that it returns is called.
func (r *runner) watchHealth(life context.Context, end context.CancelCauseFunc) (done func()) {
	if r.health == nil {
		return func() { end(nil) }
	}
	fail := func(err error) { end(fmt.Errorf("%w: %w", ErrUnhealthy, err)) } // the first cause stays
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for sleep(life, r.every) == nil {
			late := time.AfterFunc(r.every, func() { fail(r.errLate()) }) // the check may never return
			err := r.checkHealth(life)
			late.Stop()
			if err != nil {
				fail(err)
			}
		}
	}()
	return func() {
		end(nil)
		<-watched
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
