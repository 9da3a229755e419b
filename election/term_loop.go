package election

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// recoveredAfter is how long an election must go without a failure, after its backoff, before it no longer counts as failing.
const recoveredAfter = 10 * time.Second

// These phrases say in the node's warning why an election is failing. An election that all candidates have left has no
// lock, so the dashboard would not show it without the warning.
const (
	functionFailed   = "its function has failed"
	functionIsStuck  = "its function ignores that its term has ended"
	healthCheckFails = "its health check fails"
)

// A campaigner does the parts of a termLoop in which a call of Run differs from a key of a Spread.
type campaigner interface {
	// campaign waits for the lock, and returns a term whose context derives from ctx. An error ends the loop.
	campaign(ctx context.Context) (*Term, error)
	// lead calls the program's function.
	lead(t *Term) error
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
	// isKey is set for a key of a Spread. A key keeps its lock during the backoff, because a failing key that went from
	// member to member would upset the balance each time, and so make healthy keys move. A key also logs less, because a
	// process may have thousands.
	isKey bool

	delays      backoff.Exponential
	stale       staleStreak
	lastAttempt time.Duration // how long the last campaign and its term took together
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
		l.setFailure(functionIsStuck, t.Err())
	})
	release := sync.OnceFunc(func() {
		l.releaseAndLog(ctx, t)
		waitForStuckReport() // after the release, which a slow OnIgnored callback must not delay
	})
	defer release()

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
	end := l.report(ctx, t, termErr, err)
	if ctx.Err() != nil {
		return withCtxError(ctx, err)
	}
	if !l.isKey {
		release()
	}
	return l.backOff(ctx, t, end)
}

// call calls the function, and then ends the term and closes returned. termErr is why the term had ended before that, or nil.
func (l *termLoop) call(t *Term, returned chan<- struct{}) (termErr, err error) {
	defer t.endWithoutRelease(ErrResigned)
	defer close(returned)
	if t.Err() != nil {
		return t.Err(), nil // the term ended just as the lock was granted
	}
	l.log.Log(t.ctx, l.routineLevel(), "term began", "token", t.Token())
	defer impl(t.node).TrackFunction(t.hold, l.config.grace)()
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
func (l *termLoop) report(ctx context.Context, t *Term, termErr, err error) ending {
	l.stale.record(termErr, err)
	_, hasPanicked := err.(*panicError)
	switch {
	case hasPanicked, termErr == nil && err != nil:
		l.reportFailure(err)
		return endedByFailure
	case errors.Is(termErr, quorumlock.ErrClosed): // the program has stopped its own node
	case errors.Is(termErr, quorumlock.ErrLost):
		// The loss of a spread's session is logged once, and not for each key.
		if !l.isKey || t.hold.Session().Err() == nil {
			l.log.Warn("leadership lost", "cause", termErr, "err", err)
		}
		l.countFailure()
		l.clearFailure() // the function is not to blame, and no longer stuck
		return endedByLoss
	case err != nil && ctx.Err() == nil:
		l.log.Log(ctx, l.routineLevel(), "function returned after its term ended", "err", err)
	}
	l.clearFailure()
	return endedCleanly
}

func (l *termLoop) reportFailure(err error) {
	withStack(l.log, err).Error("function failed", "err", err)
	if !errors.Is(err, fencing.ErrStale) {
		l.setFailure(functionFailed, err)
	} else if l.stale.needsWarning() {
		l.setFailure(writesAreStale, err)
	}
	l.countFailure()
}

// backOff waits before the next campaign. It returns an error if ctx ends, or if a key loses its lock.
func (l *termLoop) backOff(ctx context.Context, t *Term, end ending) error {
	delay := nextDelay(&l.delays, end != endedCleanly, l.lastAttempt)
	if end == endedByLoss {
		delay = min(delay, defaultMaxBackoff)
	}
	if l.isKey {
		held, cancel := t.hold.Context(ctx) // Shutdown cancels it too, and then waits for the release
		defer cancel()
		_ = sleep(held, delay)
		return context.Cause(held)
	}
	return sleepWhileOpen(ctx, t.node, delay)
}

// startRecovery clears the failure of an earlier term, unless stop is called soon. The wait for the lock counts too,
// since after a repair this process may wait in the queue for good. stop reports whether the failure was cleared.
func (l *termLoop) startRecovery() (stop func() (hasRecovered bool)) {
	wait := recoveredAfter
	if l.stale.needsWarning() { // the function may work for long before it writes
		wait = min(wait+2*l.lastAttempt, maxStaleWarningLifetime)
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
