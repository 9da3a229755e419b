package election

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/work"
)

const (
	// recoveredAfter is how long an election must go without a failure, after its backoff, before it no longer counts as failing.
	recoveredAfter = 10 * time.Second
	// A call that fails after more than slowestFailure has probably worked until then. A quicker one may only have waited for a
	// timeout, such as the 127 s in which Linux gives up connecting.
	slowestFailure = 5 * time.Minute
)

// A campaigner does the parts of a termLoop in which a call of Run differs from a key of a Spread.
type campaigner interface {
	// campaign waits for the lock, and returns a term whose context derives from ctx. An error ends the loop.
	campaign(ctx context.Context) (*Term, error)
	// lead calls the program's function.
	lead(t *Term) error
	// backOff waits for up to delay before the next campaign. failedStart is when the call of t began if it has failed, or
	// else the zero time. An error ends the loop.
	backOff(ctx context.Context, t *Term, delay time.Duration, failedStart time.Time) error
	// release gives up the lock of a term that has ended.
	release(ctx context.Context, t *Term) error

	// countFailure counts a failed term in the node's statistics.
	countFailure()
	// setFailure shows the election as failing until clearFailure is called. Any goroutine may call these two.
	setFailure(what string, err error)
	clearFailure()
}

// A termLoop runs one term after another, for a call of Run or for a key of a Spread.
type termLoop struct {
	campaigner
	config *config
	log    *slog.Logger
	gate   *routing.Gate
	// isKey is set for a key of a Spread. A key keeps its lock during the backoff. It also logs less, because a process may
	// have thousands.
	isKey bool

	delays      backoff.Exponential
	stale       staleStreak
	lastAttempt time.Duration // how long the last campaign and its term took together
	// lastFailures has the failureDuration of the last two calls, or 0 for a call that has not failed.
	lastFailures [2]time.Duration
}

// An ending says how a term has ended.
type ending uint8

const (
	endedCleanly ending = iota
	endedByLoss
	endedByFailure
)

// run returns ErrStop if the function has asked for that, and otherwise the reason why no further term can follow.
func (l *termLoop) run(ctx context.Context) error {
	l.delays = backoff.Exponential{Min: minBackoff, Max: l.config.maxBackoff}
	for {
		if err := l.attempt(ctx); err != nil {
			return err
		}
	}
}

// attempt campaigns, runs one term and backs off. It releases the lock after the function has returned, and never before.
func (l *termLoop) attempt(ctx context.Context) error {
	start := time.Now()
	stopRecovery := l.startRecovery()
	defer stopRecovery()
	t, err := l.campaign(ctx)
	if err != nil {
		return err
	}
	t.managedByRun = true
	returned := make(chan struct{})
	waitForStuckReport := l.config.watchForStuck(t, l.log, returned, func() {
		stopRecovery()
		what := work.FunctionIsStuck
		if l.gate.IsInUse() {
			what = work.HandlerIsStuck
			l.log.Error("the handler of a routed request ignores its context, and keeps the lock from moving", "token", t.Token())
		}
		l.setFailure(what, t.Err())
	})
	release := sync.OnceFunc(func() {
		l.releaseAndLog(ctx, t)
		waitForStuckReport() // after the release, which a slow OnIgnored callback must not delay
	})
	defer release()

	callStart := time.Now()
	termErr, err := l.call(t, returned)
	if hasRecovered := stopRecovery(); hasRecovered && l.stale.needsWarning() {
		l.stale.reset()
	}
	l.lastAttempt = time.Since(start)
	switch {
	case errors.Is(err, ErrStop):
		return ErrStop
	case l.config.noRetry && termErr == nil && ctx.Err() == nil && isOwnFailure(err):
		return err
	}
	end := l.report(t, termErr, err)
	if ctx.Err() != nil {
		return withCtxError(ctx, err)
	}
	if !l.isKey {
		release()
	}
	return l.awaitNextAttempt(ctx, t, end, callStart)
}

// call calls the function, and then ends the term. It closes returned once the handlers of the term's requests have returned
// too. termErr is why the term had ended before the function returned, or nil.
func (l *termLoop) call(t *Term, returned chan<- struct{}) (termErr, err error) {
	defer t.endWithoutRelease(ErrResigned)
	defer close(returned)
	if t.Err() != nil {
		return t.Err(), nil // the term ended just as the lock was granted
	}
	l.log.Log(t.ctx, l.routineLevel(), "term began", "token", t.Token())
	defer door.Core(t.node).TrackFunction(t.hold, l.config.grace)()
	l.gate.Open(t.ctx, t, t.defaultValue)
	defer l.gate.Close(func() { t.endWithoutRelease(ErrResigned) })
	if l.config.noRetry {
		err = harmless(l.lead(t))
	} else {
		err = recovering(func() error { return l.lead(t) })
	}
	return t.Err(), err
}

func (l *termLoop) releaseAndLog(ctx context.Context, t *Term) {
	err := l.release(ctx, t) // after an error, the lock is lost or its release continues in the background
	if errors.Is(err, quorumlock.ErrLost) && errors.Is(t.Err(), quorumlock.ErrLost) {
		err = quorumlock.ErrLost // the cause has the details
	}
	l.log.Log(ctx, l.routineLevel(), "term ended", "token", t.Token(), "cause", t.Err(), "release", err)
}

// routineLevel returns the level of the log lines that need nobody's attention.
func (l *termLoop) routineLevel() slog.Level {
	if l.isKey {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// report logs and counts the end of a term. termErr and err are the results of call.
func (l *termLoop) report(t *Term, termErr, err error) ending {
	l.stale.record(termErr, err)
	_, hasPanicked := err.(*panicError)
	switch {
	case hasPanicked, termErr == nil && err != nil:
		l.reportFailure(err)
		return endedByFailure
	case errors.Is(termErr, quorumlock.ErrLost) && !errors.Is(termErr, quorumlock.ErrClosed):
		// The loss of a spread's session is logged once, and not for each key.
		if !l.isKey || t.hold.Session().Err() == nil || !isOnlyCancellation(err, t) {
			l.log.Warn("leadership lost", "cause", termErr, "err", err)
		}
		l.countFailure()
		l.clearFailure() // the function is not to blame, and no longer stuck
		return endedByLoss
	case !isOnlyCancellation(err, t): // such as a last checkpoint that was not saved
		l.log.Warn("function failed after its term ended", "cause", termErr, "err", err)
	}
	l.clearFailure()
	return endedCleanly
}

func (l *termLoop) reportFailure(err error) {
	withStack(l.log, err).Error("function failed", "err", err)
	if !errors.Is(err, fencing.ErrStale) {
		l.setFailure(work.FunctionFailed, err)
	} else if l.stale.needsWarning() {
		l.setFailure(work.WritesAreStale, err)
	}
	l.countFailure()
}

// awaitNextAttempt backs off. It returns an error if ctx ends, or if a key loses its lock.
func (l *termLoop) awaitNextAttempt(ctx context.Context, t *Term, end ending, callStart time.Time) error {
	if t.hasMadeProgress() {
		l.delays.Reset()
	}
	delay := nextDelay(&l.delays, end != endedCleanly, l.lastAttempt)
	if end == endedByLoss {
		delay = min(delay, defaultMaxBackoff)
	}
	if end != endedByFailure {
		clear(l.lastFailures[:])
		return l.backOff(ctx, t, delay, time.Time{})
	}
	l.lastFailures = [...]time.Duration{l.lastFailures[1], failureDuration(callStart)}
	defer l.gate.BackOff(routing.Backoff{Until: time.Now().Add(delay), KeepsLock: l.isKey})()
	return l.backOff(ctx, t, delay, callStart)
}

// failureDuration returns how long a call has needed to fail, or 0 if it has probably worked until it failed just now.
func failureDuration(start time.Time) time.Duration {
	if d := time.Since(start); d <= slowestFailure {
		return d
	}
	return 0
}

// recoveryTime returns how long a call must last before it counts as working, if calls have needed this long to fail.
func recoveryTime(failure time.Duration) time.Duration { return recoveredAfter + 2*failure }

// startRecovery clears the failure of an earlier term, unless stop is called soon. The wait for the lock counts too,
// since after a repair this process may wait in the queue for good. stop reports whether the failure was cleared.
func (l *termLoop) startRecovery() (stop func() (hasRecovered bool)) {
	wait := recoveryTime(slices.Min(l.lastFailures[:])) // one slow failure may be the end of good work
	if l.stale.needsWarning() {                         // the function may work for long before it writes
		wait = min(recoveryTime(l.lastAttempt), maxStaleWarningLifetime)
	}
	cleared := make(chan struct{})
	timer := time.AfterFunc(wait, func() {
		defer close(cleared)
		l.clearFailure()
	})
	return sync.OnceValue(func() bool {
		if timer.Stop() {
			return false
		}
		<-cleared // or it could clear the next failure
		return true
	})
}

// isOnlyCancellation reports whether the result of a function says no more than that its term has ended.
func isOnlyCancellation(err error, t *Term) bool {
	if err == nil || errors.Is(t.Err(), err) {
		return true
	}
	switch err := err.(type) {
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(err.Unwrap(), func(inner error) bool { return !isOnlyCancellation(inner, t) })
	case interface{ Unwrap() error }:
		if inner := err.Unwrap(); inner != nil {
			return isOnlyCancellation(inner, t)
		}
	}
	return errors.Is(err, context.Canceled) || errors.Is(err, t.ctx.Err())
}

// isOwnFailure reports whether a function has failed for a reason other than a lost lock.
func isOwnFailure(err error) bool {
	return err != nil && !errors.Is(err, quorumlock.ErrLost) && !errors.Is(err, fencing.ErrStale)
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
