package election

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
)

var errReturnedAtOnce = errors.New("it has returned nil at once, but must run until its context is canceled")

// A keyRunner is the campaigner of one key. It lasts from the request for the lock until the member gives the key up.
type keyRunner struct {
	spread.Claim
	set     *keySet
	session *quorumlock.Session
	ctx     context.Context
	end     context.CancelCauseFunc
	gate    *routing.Gate

	// The mutex of the set guards these two.
	isHolding bool
	meter     *spread.Meter // nil until the first term

	progress  atomic.Uint64 // of all terms
	isPausing atomic.Bool
	isEvicted atomic.Bool // an operator has asked for the key to move

	firstTerm *Term           // until the first campaign
	recovered <-chan struct{} // of the outage, as at the start of the last call
	// outlastsFailure is how long the next call must last to suggest a recovery. It is 0 unless the last call has failed.
	outlastsFailure time.Duration
}

func (r *keyRunner) run() {
	var err error
	if r.firstTerm, err = r.acquire(r.ctx, !r.From.IsZero()); err != nil {
		r.reportRefusal(err)
		return
	}
	if err := r.runTerms(); r.isEvicted.Load() || errors.Is(err, quorumlock.ErrRevoked) {
		r.leaveToOthers()
	}
}

// runTerms returns why no further term follows.
func (r *keyRunner) runTerms() (err error) {
	if r.Deaths > 0 {
		defer r.set.trials.begin(r, r.firstTerm)()
		defer r.end(nil)
	}
	loop := termLoop{campaigner: r, config: &r.set.config, log: r.set.log.With("key", r.Key), gate: r.gate, isKey: true}
	hasReturned := false
	defer func() {
		if !hasReturned { // the function has called runtime.Goexit
			loop.reportFailure(errGoexit)
			r.pause(r.ctx, spread.PauseAfterRefusal)
		}
	}()
	err = loop.run(r.ctx)
	hasReturned = true
	switch {
	case errors.Is(err, ErrStop):
		loop.log.Info("leaving a key to the other processes, because its function has returned ErrStop")
		r.set.stop(r.Key)
	case errors.Is(err, quorumlock.ErrLost): // the next plan decides who gets the key
	default:
		r.reportRefusal(err)
	}
	return err
}

// leaveToOthers keeps this member from taking the key back at once. It has the fewest keys now, so the plan would choose it.
func (r *keyRunner) leaveToOthers() {
	r.clearFailure()
	if r.set.othersAccept.Load() {
		r.pause(r.set.running, spread.PauseAfterEviction)
	}
}

// acquire queues behind the holder from which the key moves, or else takes the key if it is free.
func (r *keyRunner) acquire(ctx context.Context, mayQueue bool) (*Term, error) {
	name := r.gate.Name()
	value, defaultValue := r.set.valueOf(r.gate)
	var hold *quorumlock.Hold
	var err error
	if mayQueue {
		hold, err = r.session.Acquire(ctx, name, quorumlock.Value(value), quorumlock.MaxQueue(1))
	} else {
		hold, err = r.session.TryAcquire(ctx, name, quorumlock.Value(value))
	}
	if err != nil {
		return nil, err
	}
	r.set.setHolding(r, true)
	termCtx, cancel := context.WithCancelCause(ctx)
	t := newTerm(r.set.node, hold, termCtx, cancel)
	t.defaultValue = defaultValue
	t.progress, t.progressBefore = &r.progress, r.progress.Load()
	return t, nil
}

func (r *keyRunner) campaign(ctx context.Context) (*Term, error) {
	if t := r.firstTerm; t != nil {
		r.firstTerm = nil
		return t, nil
	}
	return r.acquire(ctx, false /* mayQueue */)
}

func (r *keyRunner) lead(t *Term) (err error) {
	r.recovered = r.set.outage.nextRecovery()
	if r.outlastsFailure > 0 {
		defer time.AfterFunc(r.outlastsFailure, r.set.outage.noteRecovery).Stop()
		r.outlastsFailure = 0
	}
	start := time.Now()
	err = r.set.lead(t.ctx, r.Key, t)
	if returnedByItself := err == nil && t.Err() == nil; returnedByItself && time.Since(start) < spread.ShortestTerm {
		return errReturnedAtOnce
	}
	return err
}

// backOff keeps the lock. A failing key that went from member to member would upset the balance each time, and so make
// healthy keys move.
func (r *keyRunner) backOff(ctx context.Context, t *Term, delay time.Duration, failedStart time.Time) error {
	held, cancel := t.hold.Context(ctx) // Shutdown cancels it too, and then waits for the release
	defer cancel()
	if failedStart.IsZero() {
		_ = sleep(held, delay)
	} else {
		r.set.failures.noteFailedCall(failedStart)
		r.set.wake()
		r.outlastsFailure = failureDuration(failedStart) + spread.RecoveryMargin
		r.set.states.backOff(held, r.Key, delay, func(ctx context.Context) { r.set.outage.backOff(ctx, delay, r.recovered) })
	}
	return context.Cause(held)
}

func (r *keyRunner) release(ctx context.Context, t *Term) error {
	r.set.setHolding(r, false)
	return t.releaseLock(ctx)
}

func (r *keyRunner) countFailure() {
	r.set.updateStats(func(s *quorumlock.SpreadStats) { s.Failures++ })
}

func (r *keyRunner) setFailure(what string, err error) {
	blamesMember := what == work.FunctionFailed && !r.FailsAnywhere
	r.fail(work.Failure{Problem: what}, err, blamesMember)
}

// fail shows the key as failing until clearFailure is called.
func (r *keyRunner) fail(failure work.Failure, err error, blamesMember bool) {
	r.set.failures.set(r.Key, failure.Problem, err, blamesMember)
	load, lastProgress := r.measure()
	r.set.states.fail(r.Key, failure, err, load, lastProgress)
}

func (r *keyRunner) clearFailure() {
	r.set.failures.clear(r.Key)
	r.set.states.clearFailure(r.Key)
}

// reportRefusal reports a refused claim unless it has only lost a race, and then pauses.
func (r *keyRunner) reportRefusal(err error) {
	switch {
	case r.ctx.Err() != nil, r.session.Err() != nil:
	case errors.Is(err, quorumlock.ErrHeld), errors.Is(err, quorumlock.ErrQueueFull), errors.Is(err, quorumlock.ErrBusy),
		errors.Is(err, quorumlock.ErrNoQuorum): // the node reports an outage once, and not for each key
		r.pause(r.ctx, spread.PauseAfterRace)
	default:
		if errors.Is(err, quorumlock.ErrQuota) {
			r.set.trials.makeRoom()
		}
		r.set.log.Warn("cannot take a key", "key", r.Key, "err", err)
		r.setFailure("its lock is refused", err)
		r.pause(r.ctx, spread.PauseAfterRefusal)
	}
}

// pause keeps a runner that has no lock in its set, which prevents the next claim of the key.
func (r *keyRunner) pause(ctx context.Context, d time.Duration) {
	r.isPausing.Store(true)
	r.set.wake()
	select {
	case <-time.After(d):
	case <-r.session.Done():
	case <-ctx.Done():
	}
}

// measure returns the key's load, and the time of its last progress in this member.
func (r *keyRunner) measure() (load float64, lastProgress time.Time) {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	if r.meter == nil {
		return 0, time.Time{}
	}
	return r.meter.Load, r.meter.LastProgress(r.progress.Load(), time.Now())
}
