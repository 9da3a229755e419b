package election

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/spread"
)

// An outage lets a member's keys resume soon after most of them have failed, as they do while a database is down. Shorter
// backoffs would do that too, but would multiply the calls. So only one key retries early, and a key that seems to work
// again ends the backoffs of the others.
type outage struct {
	maxBackoff time.Duration
	earlyRetry chan struct{} // unbuffered, so the key that has waited longest receives

	mu           sync.Mutex
	isOngoing    bool
	earlyRetryAt time.Time
	recovered    chan struct{} // closed and replaced at each sign of a recovery
	recoveredAt  time.Time
}

func newOutage(maxBackoff time.Duration) *outage {
	return &outage{maxBackoff: maxBackoff, earlyRetry: make(chan struct{}), recovered: make(chan struct{})}
}

// update takes in whether most keys are failing. It returns when to call it again, or the zero time.
func (o *outage) update(isOngoing bool, now time.Time) (next time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.isOngoing = isOngoing
	if !isOngoing {
		return time.Time{}
	}
	if !now.Before(o.earlyRetryAt) {
		o.earlyRetryAt = now.Add(o.maxBackoff / spread.EarlyRetryDivisor)
		select {
		case o.earlyRetry <- struct{}{}:
		default: // all keys are in a call
		}
	}
	return o.earlyRetryAt
}

// noteRecovery ends the backoffs. The sign may be false, so it does that only now and then.
func (o *outage) noteRecovery() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isOngoing && time.Since(o.recoveredAt) >= o.maxBackoff/spread.RecoveryDivisor {
		o.recoveredAt = time.Now()
		close(o.recovered)
		o.recovered = make(chan struct{})
	}
}

// nextRecovery returns the channel for backOff. A key gets it before its call, since a call that began during the outage
// may fail after its end.
func (o *outage) nextRecovery() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.recovered
}

// backOff waits until the delay has passed, ctx ends, or there is a reason to retry early.
func (o *outage) backOff(ctx context.Context, delay time.Duration, recovered <-chan struct{}) {
	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	select {
	case <-ctx.Done():
	case <-o.earlyRetry:
	case <-recovered:
		_ = sleep(ctx, rand.N(o.maxBackoff/spread.RecoveryJitterDivisor)) // or all keys would reach the database at once
	}
}
