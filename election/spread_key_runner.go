package election

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// A function that returns nil sooner than shortestTerm has probably left its work to a goroutine, which no lock protects.
	shortestTerm = 100 * time.Millisecond
	// After a refused claim, a member does not request the key again for a while. A lost race needs only the time in which the
	// view catches up. Other refusals, such as by a quota, are likely to last.
	pauseAfterRace    = 250 * time.Millisecond
	pauseAfterRefusal = 10 * time.Second
)

var errReturnedAtOnce = errors.New("it has returned nil at once, but must run until its context is canceled")

// A keyRunner is the campaigner of one key. It lasts from the request for the lock until the member gives the key up.
type keyRunner struct {
	spread.Claim
	set     *keySet
	session *quorumlock.Session
	ctx     context.Context
	end     context.CancelCauseFunc

	isHolding atomic.Bool
	isPausing atomic.Bool
	hasLed    bool
}

func (r *keyRunner) run() {
	loop := termLoop{campaigner: r, config: &r.set.config, log: r.set.log.With("key", r.Key), isKey: true}
	hasReturned := false
	defer func() {
		if !hasReturned { // the function has called runtime.Goexit
			loop.reportFailure(errGoexit)
			r.pause(pauseAfterRefusal)
		}
	}()
	err := loop.run(r.ctx)
	hasReturned = true
	switch {
	case errors.Is(err, ErrStop):
		loop.log.Info("leaving a key to the other processes, because its function has returned ErrStop")
		r.set.stop(r.Key)
	case errors.Is(err, quorumlock.ErrLost): // the next plan decides who gets the key
	default:
		r.reportRefusal(err)
	}
}

// campaign queues behind the holder from which the key moves, or else takes the key if it is free.
func (r *keyRunner) campaign(ctx context.Context) (*Term, error) {
	name, value := r.set.prefix+r.Key, quorumlock.Value(r.set.value)
	var hold *quorumlock.Hold
	var err error
	if r.hasLed || r.From == (sessions.ID{}) {
		hold, err = r.session.TryAcquire(ctx, name, value)
	} else {
		hold, err = r.session.Acquire(ctx, name, value, quorumlock.MaxQueue(1))
	}
	if err != nil {
		return nil, err
	}
	r.hasLed = true
	r.isHolding.Store(true)
	r.set.wake()
	termCtx, cancel := context.WithCancelCause(ctx)
	return newTerm(r.set.node, hold, termCtx, cancel), nil
}

func (r *keyRunner) lead(t *Term) error {
	start := time.Now()
	err := r.set.lead(t.ctx, r.Key, t)
	if returnedByItself := err == nil && t.Err() == nil; returnedByItself && time.Since(start) < shortestTerm {
		return errReturnedAtOnce
	}
	return err
}

func (r *keyRunner) release(ctx context.Context, t *Term) error {
	r.isHolding.Store(false)
	return t.releaseLock(ctx)
}

func (r *keyRunner) countFailure() {
	r.set.updateStats(func(s *quorumlock.SpreadStats) { s.Failures++ })
}

func (r *keyRunner) setFailure(what string, err error) { r.set.setFailure(r.Key, what, err) }

func (r *keyRunner) clearFailure() { r.set.clearFailure(r.Key) }

// reportRefusal reports a refused claim unless it has only lost a race, and then pauses.
func (r *keyRunner) reportRefusal(err error) {
	switch {
	case r.ctx.Err() != nil, r.session.Err() != nil:
	case errors.Is(err, quorumlock.ErrHeld), errors.Is(err, quorumlock.ErrQueueFull), errors.Is(err, quorumlock.ErrBusy),
		errors.Is(err, quorumlock.ErrNoQuorum): // the node reports an outage once, and not for each key
		r.pause(pauseAfterRace)
	default:
		r.set.log.Warn("cannot take a key", "key", r.Key, "err", err)
		r.setFailure("its lock is refused", err)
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
