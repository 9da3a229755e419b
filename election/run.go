package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// logFlushTimeout bounds how long Run waits for a slow logger before it returns.
const logFlushTimeout = time.Second

// releaseTimeout bounds how long Run waits for the cluster to confirm the release of the lock, even if ctx has ended.
// After that the release continues in the background.
const releaseTimeout = 5 * time.Second

// These phrases say in the node's warning why an election is failing. An election that all candidates have left has no
// lock, so the dashboard would not show it without the warning.
const (
	functionFailed   = "its function has failed"
	healthCheckFails = "its health check fails"
)

// Run campaigns (waits for the named lock), calls the lead function for one term (while it holds the lock), and repeats
// that until ctx ends or the function stops it.
//
// The context given to lead ends with the term: when the leadership is lost, resigned or handed over, when ctx ends, or
// when the replica is unhealthy. Run releases the lock as soon as lead has returned, and never before. So after a clean
// stop the next leader does not wait for a lease to expire. Run waits up to 5 s for the cluster to confirm the release,
// even if ctx has ended, but stops waiting if its replica finds that it has no quorum. If lead keeps running for too
// long after its context has ended, it counts as stuck. Run then calls the callback of [OnIgnored].
// If lead panics, the lock is released and the panic continues.
//
// The result of lead decides what happens next:
//
//   - ErrStop: Run returns nil.
//   - nil: this replica joins the end of the queue and campaigns again.
//   - any error after the term has ended, or an error that matches quorumlock.ErrLost or fencing.ErrStale: the
//     leadership was lost. Run logs the error and campaigns again. If fencing.ErrStale ends one term after another,
//     Node.Status has a warning.
//   - any other error: Run returns it, unless Retry is set.
//
// Before it campaigns again, Run waits about 50 ms, backing off to about 2 s when terms are lost in quick succession.
// When ctx ends, Run returns an error that matches ctx's error, joined with lead's error if that is a different one.
// Run also returns the errors of Acquire that a retry cannot fix: ErrInvalid (also for a nil lead), ErrMode, ErrClosed,
// and the other errors that are fatal to a node.
func Run(ctx context.Context, node *quorumlock.Node, name string, lead func(ctx context.Context, term *Term) error, opts ...Option) error {
	switch {
	case ctx == nil:
		return check.NilError("ctx")
	case lead == nil:
		return check.NilError("fn") // this library's errors name every function argument "fn"
	}
	r := &runner{node: node, name: name, lead: lead, config: newConfig(opts)}
	if err := r.checkForRun(); err != nil {
		return err
	}
	if err := check.Name(name); err != nil { // it becomes the label of a metric
		return errors.Join(err, ctx.Err())
	}
	defer impl(node).ElectionStats().Retain(name)()
	r.backoff = backoff.Exponential{Min: minBackoff, Max: r.maxBackoff}
	log := logqueue.New(cmp.Or(r.log, impl(node).ReportLogger()))
	r.log = log.With("election", name)
	defer func() { logqueue.Flush(r.log, logFlushTimeout) }()
	r.stale = staleWarning{node: node, name: name}
	defer r.stale.clear()
	for {
		start := time.Now()
		next, err := r.campaign(ctx)
		if next == actionStop {
			return err
		}
		if err := r.waitBackoff(ctx, next, time.Since(start)); err != nil {
			return err
		}
	}
}

// A runner holds the state of one call of Run.
type runner struct {
	node *quorumlock.Node
	name string
	lead func(context.Context, *Term) error
	config
	backoff backoff.Exponential // delays after consecutive failed campaigns
	lastErr error               // the last error of the lead function

	stale       staleWarning
	lastTermEnd time.Time
}

// An action is what Run does after a campaign.
type action uint8

const (
	actionStop     action = iota // return from Run
	actionCampaign               // campaign again
	actionBackOff                // the campaign failed: campaign again with a growing delay
	actionRetry                  // the lead function failed: the same, with a warning meanwhile
)

// campaign waits for the lock once, and runs one term if the lock is granted.
func (r *runner) campaign(ctx context.Context) (action, error) {
	if err := r.awaitHealth(ctx); err != nil {
		return actionStop, err
	}
	campaignCtx, cancel := context.WithCancelCause(ctx)
	defer r.health.watch(campaignCtx, cancel)()
	hold, err := r.node.Acquire(campaignCtx, r.name, quorumlock.Value(r.value))
	switch {
	case err == nil:
		return r.runTerm(ctx, newTerm(r.node, hold, campaignCtx, cancel))
	case ctx.Err() != nil:
		return actionStop, withCtxError(ctx, err)
	case campaignCtx.Err() != nil:
		r.log.Warn("left the wait queue", "err", context.Cause(campaignCtx))
		return actionCampaign, nil
	case quorumlock.Retryable(err):
		r.log.Warn("campaign failed", "err", err)
		return actionBackOff, nil
	}
	return actionStop, err
}

// withCtxError returns an error that matches both err and ctx's error. err is nil only after a term whose lead function
// returned no error or was not called.
func withCtxError(ctx context.Context, err error) error {
	if err == nil {
		return fmt.Errorf("election: ctx ended while leading: %w", ctx.Err())
	}
	if errors.Is(err, ctx.Err()) {
		return err
	}
	return errors.Join(err, ctx.Err())
}

// runTerm calls the lead function for one term. It releases the lock after the function has returned or panicked, and
// never before.
func (r *runner) runTerm(ctx context.Context, t *Term) (action, error) {
	t.managedByRun = true
	returned := make(chan struct{})
	var watchers sync.WaitGroup
	defer r.watchForStuck(t, r.log, returned, nil /* alsoReport */)()
	if r.acceptYield != nil {
		watchers.Go(func() { r.handleYieldRequests(t, returned) })
	}
	defer func() {
		close(returned)
		t.endWithoutRelease(ErrResigned)
		detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		detached, stop := link.WithQuorum(detached, r.node) // do not wait for the release once the quorum is lost
		defer stop()
		hasSuccessor := t.transferTarget.Load() != nil
		if r.preferNewest && ctx.Err() != nil && !hasSuccessor {
			if err := handOverToNewest(detached, r.node, t.hold); err != nil {
				r.log.Warn("handover to the newest candidate failed", "err", err)
			}
		}
		err := t.releaseLock(detached) // after a handover, this only waits for the cluster to confirm it
		if errors.Is(err, quorumlock.ErrLost) && errors.Is(context.Cause(t.ctx), quorumlock.ErrLost) {
			err = quorumlock.ErrLost // the cause has the details
		}
		r.log.Info("term ended", "token", t.Token(), "cause", context.Cause(t.ctx), "release", err)
		watchers.Wait()
	}()
	if t.Err() != nil {
		return r.nextAction(ctx, t, nil) // the term ended just as the lock was granted
	}
	r.log.Info("term began", "token", t.Token())
	defer r.markLeading(t)()
	leadErr := r.lead(t.ctx, t)
	r.updateStaleWarning(t, leadErr)
	next, err := r.nextAction(ctx, t, leadErr)
	if next == actionBackOff || next == actionRetry || errors.Is(t.Err(), ErrUnhealthy) {
		r.updateStats(func(s *quorumlock.ElectionStats) { s.Failures++ })
	}
	return next, err
}

// updateStaleWarning records the outcome of a term. After a repair, this process may wait in the queue for good, or lead
// for good. So the warning also ends once the next rejection is overdue.
func (r *runner) updateStaleWarning(t *Term, err error) {
	period := time.Since(r.lastTermEnd)
	r.lastTermEnd = time.Now()
	r.stale.record(t.Err(), err)
	r.stale.expireAfter(recoveredAfter + 2*(period+r.maxBackoff))
}

// markLeading sets ElectionStats.Leading until the term ends or unmark is called.
func (r *runner) markLeading(t *Term) (unmark func()) {
	r.updateStats(func(s *quorumlock.ElectionStats) { s.Leading = true })
	unmark = sync.OnceFunc(func() { r.updateStats(func(s *quorumlock.ElectionStats) { s.Leading = false }) })
	context.AfterFunc(t.ctx, unmark)
	return unmark
}

func (r *runner) updateStats(update func(*quorumlock.ElectionStats)) {
	impl(r.node).ElectionStats().Update(r.name, update)
}

// nextAction decides what Run does after the lead function has returned err.
func (r *runner) nextAction(ctx context.Context, t *Term, err error) (action, error) {
	termErr := t.Err()
	switch {
	case errors.Is(err, ErrStop):
		return actionStop, nil
	case ctx.Err() != nil:
		return actionStop, withCtxError(ctx, err)
	case errors.Is(termErr, ErrResigned), errors.Is(termErr, ErrUnhealthy), termErr == nil && err == nil:
		if err != nil {
			r.log.Info("function returned after its term ended", "err", err)
		}
		return actionCampaign, nil
	case termErr != nil, errors.Is(err, quorumlock.ErrLost), errors.Is(err, fencing.ErrStale):
		r.log.Warn("leadership lost", "cause", termErr, "err", err)
		return actionBackOff, nil
	case r.retry:
		r.log.Error("function failed", "err", err)
		r.lastErr = err
		return actionRetry, nil
	}
	return actionStop, err
}

// handleYieldRequests ends the term when another process asks the leader to resign (Admin.RequestYield) and
// acceptYield, the callback of the Yield option, agrees.
func (r *runner) handleYieldRequests(t *Term, returned <-chan struct{}) {
	requests := t.YieldRequests()
	for t.Err() == nil {
		select {
		case <-t.Done():
		case <-returned:
			return
		case req := <-requests:
			if r.acceptYield(req) {
				t.endWithoutRelease(fmt.Errorf("%w: asked by %q: %q", ErrResigned, req.By, req.Reason))
			}
		}
	}
}

// waitBackoff waits before the next campaign. The delay is jittered and grows with the number of consecutive failures.
// It returns an error when ctx ends.
func (r *runner) waitBackoff(ctx context.Context, next action, elapsed time.Duration) error {
	if next == actionRetry {
		defer impl(r.node).ReportElectionFailure(r.name, functionFailed, r.lastErr)()
	}
	waitCtx, cancel := untilClosed(ctx, r.node)
	defer cancel()
	_ = sleep(waitCtx, nextDelay(&r.backoff, next != actionCampaign, elapsed))
	return ctx.Err() // if the node has stopped, the next campaign returns its error
}

// awaitHealth waits until the health check succeeds, or the node stops. It returns an error when ctx ends.
func (r *runner) awaitHealth(ctx context.Context) error {
	if r.health.check == nil {
		return nil
	}
	waitCtx, cancel := untilClosed(ctx, r.node)
	defer cancel()
	_ = r.health.await(waitCtx, func(err error) (recovered func()) {
		r.log.Warn("unhealthy, not campaigning", "err", err)
		r.stale.clear() // or the warning would count this election twice
		return impl(r.node).ReportElectionFailure(r.name, healthCheckFails, err)
	})
	return ctx.Err() // if the node has stopped, the campaign returns its error
}
