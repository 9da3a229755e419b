package election

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// recoveredAfter is how long a term must last before its key no longer counts as failing.
	recoveredAfter = 10 * time.Second
	// A function that returns nil sooner than shortestTerm has probably left its work to a goroutine, which no lock protects.
	shortestTerm = 100 * time.Millisecond
	// After a refused claim, a member does not request the key again for a while. A lost race needs only the time in which the
	// view catches up. Other refusals, such as by a quota, are likely to last.
	pauseAfterRace    = 250 * time.Millisecond
	pauseAfterRefusal = 10 * time.Second
)

var errReturnedAtOnce = errors.New("it has returned nil at once, but must run until its context is canceled")

// A keyRunner requests the lock of one key, and then runs one term after another until the member gives the key up.
type keyRunner struct {
	spread.Claim
	set     *keySet
	session *quorumlock.Session
	ctx     context.Context
	end     context.CancelCauseFunc

	isHolding atomic.Bool
	isPausing atomic.Bool

	stale        staleStreak
	lastTermTook time.Duration
}

func (r *keyRunner) run() {
	hasReturned := false
	defer func() {
		if !hasReturned { // the function has called runtime.Goexit
			r.stale.reset()
			r.reportOutcome(nil, errGoexit)
			r.pause(pauseAfterRefusal)
		}
	}()
	if err := r.runTerms(); err != nil {
		r.reportRefusal(err)
	}
	hasReturned = true
}

// runTerms returns an error if the lock was refused.
func (r *keyRunner) runTerms() error {
	delays := backoff.Exponential{Min: minBackoff, Max: r.set.maxBackoff}
	hold, err := r.acquire(r.From)
	for err == nil {
		if again := r.holdForOneTerm(hold, &delays); !again {
			return nil
		}
		hold, err = r.acquire(sessions.ID{})
	}
	return err
}

// acquire queues behind the given holder, or takes a free key if from is the zero ID.
func (r *keyRunner) acquire(from sessions.ID) (*quorumlock.Hold, error) {
	name := r.set.prefix + r.Key
	if from == (sessions.ID{}) {
		return r.session.TryAcquire(r.ctx, name, quorumlock.Value(r.set.value))
	}
	return r.session.Acquire(r.ctx, name, quorumlock.Value(r.set.value), quorumlock.MaxQueue(1))
}

// reportRefusal reports a refused claim unless it has only lost a race, and then pauses.
func (r *keyRunner) reportRefusal(err error) {
	switch {
	case r.ctx.Err() != nil, r.session.Err() != nil:
	case errors.Is(err, quorumlock.ErrHeld), errors.Is(err, quorumlock.ErrQueueFull), errors.Is(err, quorumlock.ErrBusy):
		r.pause(pauseAfterRace)
	default:
		r.set.log.Warn("cannot take a key", "key", r.Key, "err", err)
		r.set.setFailure(r.Key, "its lock is refused", err)
		r.pause(pauseAfterRefusal)
	}
}

// pause keeps a runner that has no lock in its set, which prevents the next claim of the key.
func (r *keyRunner) pause(d time.Duration) {
	r.isPausing.Store(true)
	r.set.wake()
	select {
	case <-time.After(d):
	case <-r.session.Done():
	case <-r.ctx.Done():
	}
}

// holdForOneTerm runs a term and the backoff after it, and reports whether another term should follow. It releases the
// lock after the function has returned, and never before.
//
// The member keeps the lock during the backoff. A failing key that went from member to member would upset the balance
// each time, and so make healthy keys move.
func (r *keyRunner) holdForOneTerm(hold *quorumlock.Hold, delays *backoff.Exponential) (again bool) {
	termCtx, cancel := context.WithCancelCause(r.ctx)
	t := newTerm(r.set.node, hold, termCtx, cancel)
	t.managedByRun = true
	r.isHolding.Store(true)
	r.set.wake()
	log := r.set.log.With("key", r.Key)
	returned := make(chan struct{})
	waitForStuckReport := r.set.watchForStuck(t, log, returned, func() {
		r.set.setFailure(r.Key, "its function ignores that its term has ended", t.Err())
	})
	defer waitForStuckReport() // after the release, which a slow OnIgnored callback must not delay
	defer func() {
		r.isHolding.Store(false)
		_ = t.releaseLock(r.ctx) // after an error, the lock is lost or its release continues in the background
	}()
	start := time.Now()
	termErr, err := r.lead(t, log, returned)
	if errors.Is(err, ErrStop) {
		log.Info("leaving a key to the other processes, because its function has returned ErrStop")
		r.set.stop(r.Key)
		return false
	}
	if returnedByItself := err == nil && termErr == nil; returnedByItself && time.Since(start) < shortestTerm {
		err = errReturnedAtOnce
	}
	r.stale.record(termErr, err)
	r.lastTermTook = time.Since(start)
	failed := r.reportOutcome(termErr, err)
	select {
	case <-time.After(nextDelay(delays, failed, time.Since(start))):
		return hold.Err() == nil && r.ctx.Err() == nil
	case <-hold.Done():
	case <-r.ctx.Done():
	}
	return false
}

// lead calls the function, and then ends the term and closes returned. termErr is why the term had ended before that, or nil.
func (r *keyRunner) lead(t *Term, log *slog.Logger, returned chan<- struct{}) (termErr, err error) {
	defer close(returned)
	if t.Err() != nil {
		return t.Err(), nil // the term ended just as the lock was granted
	}
	log.Debug("term began", "token", t.Token())
	recovery := time.AfterFunc(r.recoveryTime(), func() {
		if t.Err() == nil {
			r.set.clearFailure(r.Key)
		}
	})
	defer func() {
		if hasRecovered := !recovery.Stop(); hasRecovered && r.stale.needsWarning() {
			r.stale.reset()
		}
		t.endWithoutRelease(ErrResigned)
		log.Debug("term ended", "token", t.Token(), "cause", t.Err())
	}()
	err = recovering(func() error { return r.set.lead(t.ctx, r.Key, t) })
	return t.Err(), err
}

// recoveryTime returns how long the next term must last before the key no longer counts as failing.
func (r *keyRunner) recoveryTime() time.Duration {
	if r.stale.needsWarning() {
		return recoveredAfter + 2*r.lastTermTook // the function may work for long before it writes
	}
	return recoveredAfter
}

// reportOutcome logs and counts the end of a term, and reports whether the term has failed.
func (r *keyRunner) reportOutcome(termErr, err error) (failed bool) {
	_, hasPanicked := err.(*panicError)
	switch {
	case hasPanicked, termErr == nil && err != nil:
		withStack(r.set.log, err).Error("function failed", "key", r.Key, "err", err)
		if hasPanicked || !errors.Is(err, fencing.ErrStale) {
			r.set.setFailure(r.Key, functionFailed, err)
		} else if r.stale.needsWarning() {
			r.set.setFailure(r.Key, writesAreStale, err)
		}
	case errors.Is(termErr, quorumlock.ErrLost):
		if r.session.Err() == nil { // the loss of the session is logged once, and not for each key
			r.set.log.Warn("leadership lost", "key", r.Key, "cause", termErr, "err", err)
		}
	default:
		r.set.clearFailure(r.Key)
		return false
	}
	r.set.updateStats(func(s *quorumlock.SpreadStats) { s.Failures++ })
	return true
}
