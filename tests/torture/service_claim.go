package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// serviceLocks is locks for a client of the lock service.
func (c *client) serviceLocks(ctx context.Context, s *session) {
	for ctx.Err() == nil {
		name, kind, ok := c.pick(callsPerName / serviceClients)
		if !ok {
			pause(ctx, 20*time.Millisecond)
			continue
		}
		r := request{Name: name, Number: s.numbers.Add(1), Mode: "MODE_EXCLUSIVE"}
		wait := c.span(50*time.Millisecond, 1500*time.Millisecond)
		switch {
		case kind == permitsKind:
			r.Mode, r.Limit, r.Permits = "MODE_COUNTED", permitLimit, 1+c.rng.IntN(3)
		case kind == sharedKind && c.rng.IntN(3) > 0:
			r.Mode = "MODE_SHARED"
		case kind != sharedKind && c.rng.IntN(3) == 0:
			wait = 0
		}
		claim := &serviceClaim{c: c, s: s, op: c.w.ops.Add(1), terms: r}
		// The client's patience may end first, so that a Release races with the wait.
		asking, cancel := context.WithTimeout(ctx, c.span(50*time.Millisecond, 2*time.Second))
		outcome := claim.take(asking, wait)
		cancel()
		switch outcome {
		case eventGrant:
			claim.keep(ctx)
			claim.giveBack(ctx)
		case eventUnknown:
			claim.release(ctx)
		}
		pause(ctx, 10*time.Millisecond)
	}
}

// A serviceClaim is one acquisition through the lock service.
type serviceClaim struct {
	c     *client
	s     *session
	op    uint64
	terms request

	token uint64
	lease lease                     // of Acquire
	ended atomic.Pointer[time.Time] // when the client knew that the claim had ended
}

func (k *serviceClaim) tell(e event) {
	e.Op, e.At = k.op, k.c.w.now()
	k.c.tell(e)
}

// acquire sends Acquire, which is the same for a new claim, for one that waits and for a fast hold.
func (k *serviceClaim) acquire(ctx context.Context, waitUntil time.Time) (answer, error) {
	return k.s.do(ctx, call{method: "Acquire", request: k.terms, waitUntil: waitUntil, stray: k.stray, late: k.late}, reasonClaimEnded)
}

// stray allows for a slot that has forgotten the number. The strict tier never does.
func (k *serviceClaim) stray() {
	if isFast(k.terms.Name) {
		k.tell(event{Kind: eventStray})
	}
}

// late checks the answer to an Acquire that was held back. No history shows a lock that it took again.
func (k *serviceClaim) late(a answer, sent time.Time) {
	if ended := k.ended.Load(); ended != nil && sent.After(*ended) && !isFast(k.terms.Name) && (a.Granted || a.Waiting) {
		k.c.w.wrong("%s: a late Acquire has made claim %d again after its end", k.terms.Name, k.terms.Number)
	}
}

// take asks for the lock. It returns eventRefused if the claim is known to have ended without a grant.
func (k *serviceClaim) take(ctx context.Context, wait time.Duration) eventKind {
	k.tell(event{Kind: eventAsk, Name: k.terms.Name, Shared: k.terms.Mode == "MODE_SHARED", Service: true})
	waitUntil := time.Now().Add(wait)
	for {
		a, err := k.acquire(ctx, waitUntil)
		switch {
		case err != nil:
			k.tell(event{Kind: eventUnknown})
			return eventUnknown
		case a.Waiting:
		case !a.Granted:
			k.ended.Store(new(time.Now()))
			if wait == 0 { // only the refusal of a try says that there was a holder
				k.tell(event{Kind: eventRefused})
			} else {
				k.tell(event{Kind: eventUnknown})
			}
			return eventRefused
		case time.Until(a.until) <= 0: // the answer took longer than its lease
			k.stray()
			pause(ctx, retryPause)
		default:
			k.token = a.Token
			k.lease.extend(a.until)
			var slots uint8
			for _, slot := range a.Slots {
				slots |= 1 << slot
			}
			k.tell(event{Kind: eventGrant, Token: fencing.Token(a.Token), Slots: slots})
			return eventGrant
		}
	}
}

// held reports whether the client may rely on the lock.
func (k *serviceClaim) held() bool {
	return k.lease.left() > 0 || !isFast(k.terms.Name) && k.s.lease.left() > 0
}

// A leaseContext has an error as soon as the lease is over, without waiting for a timer.
type leaseContext struct {
	context.Context
	claim *serviceClaim
}

func (l leaseContext) Err() error {
	if !l.claim.held() {
		return context.DeadlineExceeded
	}
	return l.Context.Err()
}

// keep holds the lock for a while.
func (k *serviceClaim) keep(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	if isFast(k.terms.Name) {
		renewing.Go(func() { k.renew(ctx) })
	}
	k.c.keep(k.op, leaseContext{ctx, k})
	cancel()
	renewing.Wait()
}

// renew prolongs a fast hold. When that fails, the client still uses the rest of its lease, which
// nobody else may be granted.
func (k *serviceClaim) renew(ctx context.Context) {
	for {
		if pause(ctx, max(k.lease.left()/2, retryPause)); ctx.Err() != nil {
			return
		}
		k.stray()
		a, err := k.acquire(ctx, time.Time{})
		if err != nil || !a.Granted || a.Token != k.token || !k.held() {
			return
		}
		k.lease.extend(a.until)
	}
}

func (k *serviceClaim) giveBack(ctx context.Context) {
	k.tell(event{Kind: eventFree})
	// Without a lease the hold may have ended earlier, whatever Release answers.
	if held := k.held(); k.release(ctx) && held {
		k.tell(event{Kind: eventFreed})
	} else {
		k.tell(event{Kind: eventLost})
	}
}

// release ends the claim, and reports whether that was confirmed. It gives up only with the session.
func (k *serviceClaim) release(ctx context.Context) bool {
	_, err := k.s.do(ctx, call{method: "Release", request: request{Name: k.terms.Name, Number: k.terms.Number}}, reasonNotHeld)
	if err != nil && reasonOf(err) != reasonNotHeld { // which is the answer if a copy came first
		return false
	}
	k.ended.Store(new(time.Now()))
	return true
}
