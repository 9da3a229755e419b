package election

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

// ownRequestPause is the wait for this process's own request to reach the queue of the job's lock.
const ownRequestPause = 5 * time.Millisecond

// A turn is the time for which this process holds the job's lock.
type turn struct {
	hold    *quorumlock.Hold
	held    context.Context // ends with the hold, or with the ctx of Cron
	cancel  func()          // of held
	isSpent bool            // the job has got the token of hold

	// Of the last attempt, until its outcome is recorded.
	guard  *shutdownGuard
	result outcome
}

func (t *turn) setHold(ctx context.Context, hold *quorumlock.Hold) {
	t.hold, t.isSpent = hold, false
	t.held, t.cancel = hold.Context(ctx)
}

// acquire waits for the job's lock. While a request is pending, it also copies the history. The history would otherwise end with the
// process that makes the requested run, and the older copies would offer no missed run.
func (r *jobRunner) acquire(ctx context.Context) (*quorumlock.Hold, error) {
	var copier sync.WaitGroup
	defer copier.Wait()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	copier.Go(func() {
		select {
		case <-r.requests.arrived():
		case <-waiting.Done():
			return
		}
		for isNeeded := true; isNeeded && sleep(waiting, r.env.Jitter.Around(copyInterval)) == nil; {
			isNeeded = r.history.copyNewest(waiting)
		}
	})
	return r.node.Acquire(ctx, r.name+cron.LockSuffix)
}

// continueTurn ends the turn's last attempt, and gets a new token for the next. It hands the lock to a second request of its own
// session, so that no other process plans in between. It reports false if a client's quota or rights do not allow that.
func (r *jobRunner) continueTurn(ctx context.Context, t *turn) (ok bool, err error) {
	detached, stop := r.detach(ctx)
	defer stop()
	r.endAttemptOf(detached, t)
	if err := context.Cause(t.held); err != nil || !t.isSpent {
		return err == nil, err
	}
	acquiring, cancel := context.WithCancel(ctx)
	defer cancel()
	var next *quorumlock.Hold
	var acquireErr error
	acquired := make(chan struct{})
	session := t.hold.Session()
	go func() {
		defer close(acquired)
		next, acquireErr = session.Acquire(acquiring, t.hold.Name())
		cancel()
	}()
	for {
		err = t.hold.HandOver(acquiring, session.ID())
		if isUnderWay := errors.Is(err, quorumlock.ErrNoWaiter) && t.hold.Err() == nil; !isUnderWay || sleep(acquiring, ownRequestPause) != nil {
			break
		}
	}
	if t.hold.Err() == nil { // the request waits behind a hold that stays
		cancel()
	}
	<-acquired
	if acquireErr == nil {
		t.cancel()
		_ = t.hold.Release(detached) // it has ended already
		t.setHold(ctx, next)
	} else if errors.Is(acquireErr, quorumlock.ErrQuota) || ctx.Err() == nil && errors.Is(acquireErr, context.Canceled) {
		r.log.Warn("cannot keep the job's lock around a requested run, so runs that fall due meanwhile may be skipped", "err", errors.Join(err, acquireErr))
		return false, nil
	}
	return acquireErr == nil, acquireErr
}

// endAttemptOf records the outcome of a turn's last attempt, if there was one. ctx comes from detach.
func (r *jobRunner) endAttemptOf(ctx context.Context, t *turn) {
	if err := r.recordOutcome(ctx, t.result); err != nil {
		r.log.Warn("the outcome of a run was not recorded", "planned", cron.Time(t.result.Run), "err", err)
	}
	r.history.save(ctx, t.hold)
	if t.guard != nil {
		t.guard.end()
	}
	t.guard, t.result = nil, outcome{}
}

// finish ends a turn, and gives up the job's lock.
func (r *jobRunner) finish(ctx context.Context, t *turn) {
	defer t.cancel()
	detached, stop := r.detach(ctx)
	defer stop()
	hold, result := t.hold, t.result
	r.endAttemptOf(detached, t)
	// A rolling update will also stop the process that has waited longest, and so interrupt its retry.
	if leavesRetry := ctx.Err() != nil && r.planner.AtLeastOnce && !result.succeeded; leavesRetry {
		if err := handOverToNewest(detached, r.node, hold); err != nil {
			r.log.Info("handover to the newest process failed", "err", err)
		}
	}
	_ = hold.Release(detached) // it continues in the background
}
