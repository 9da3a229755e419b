package client

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// The bounds of the time between two turns, as divisors of the election timeout.
const minTurnDivisor, maxTurnDivisor = 50, 4

// slotTurns makes a client's slots share one backoff between their attempts to connect. They have the same owner, so they fail
// together. While that owner is down, separate attempts would take the processor time that the strict renewals need.
type slotTurns struct {
	env      *proc.Env
	head     chan struct{}  // a semaphore that keeps the waiting slots in order
	released proc.Broadcast // notified when an attempt is likely to succeed

	mu    sync.Mutex    // a leaf lock
	delay time.Duration // between two turns
	next  time.Duration // uptime of the next turn
}

func newSlotTurns(env *proc.Env) *slotTurns {
	return &slotTurns{env: env, head: make(chan struct{}, 1), delay: env.ElectionTimeout / minTurnDivisor}
}

// await waits until a slot may make its next attempt, or ctx is done.
func (t *slotTurns) await(ctx context.Context) {
	released := t.released.Wait()
	select {
	case t.head <- struct{}{}:
		defer func() { <-t.head }()
	case <-released:
		return
	case <-ctx.Done():
		return
	}
	t.mu.Lock()
	wait := t.next - t.env.Uptime()
	t.mu.Unlock()
	if wait > 0 {
		t.env.Sleep(wait, released, ctx.Done())
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !proc.IsClosed(released) {
		t.next = t.env.Uptime() + t.delay
	}
}

// slowDown is called when an attempt has reached a relay, so that the owner is likely to be missing. Attempts that reach nobody
// stay frequent, because they cost the cluster nothing, and the next address may save a lock.
func (t *slotTurns) slowDown() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.delay = min(2*t.delay, t.env.ElectionTimeout/maxTurnDivisor)
}

// release lets all waiting slots go on, and starts the backoff again.
func (t *slotTurns) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.delay = t.env.ElectionTimeout / minTurnDivisor
	t.next = 0
	t.released.Notify()
}
