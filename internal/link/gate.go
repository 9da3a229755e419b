package link

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"
)

const (
	// maxDecisionWait bounds how long a client's lock requests wait for the application's decisions. It is short
	// because the server handles a client's commands in order, so the client's later lock releases wait too.
	maxDecisionWait = 5 * time.Millisecond
	// lateDecisionTTL is how long a late decision is cached, so that the client's retry finds it.
	lateDecisionTTL = 10 * time.Second
	// maxDecisions limits the pending and cached decisions of one client.
	maxDecisions = 1 << 13
	// maxConcurrentDecisions limits the concurrent Authorize calls for one client.
	maxConcurrentDecisions = 16
)

// A Gate runs the application's Authorize callback asynchronously for one client. A request waits only briefly for its
// decision. If the decision is late, the server tells the client to retry once it is available.
type Gate struct {
	ctx    context.Context
	caller *Caller
	sem    chan struct{} // semaphore that limits concurrent Authorize calls

	mu        sync.Mutex           // guards decisions and the fields of each Decision
	decisions map[access]*Decision // pending and cached decisions
}

type access struct{ verb, name string }

// A Decision is the future result of one Authorize call.
type Decision struct {
	gate   *Gate
	done   chan struct{} // closed when err is final
	err    error         // nil if the access is allowed
	late   bool          // a request stopped waiting for the result, so it will be cached
	expiry time.Time     // when the cached result expires; zero unless it is cached
}

// ErrTooManyPending rejects a request without calling Authorize, because too many of the client's decisions are
// outstanding.
var ErrTooManyPending = errors.New("too many requests of this client wait for the application's decision")

// NewGate returns a Gate for the client c. The Gate works until ctx is done.
func NewGate(ctx context.Context, c *Caller) *Gate {
	return &Gate{ctx: ctx, caller: c, sem: make(chan struct{}, maxConcurrentDecisions), decisions: make(map[access]*Decision)}
}

// Submit starts authorizing an operation, or returns the pending or cached decision for it. It does not block.
func (g *Gate) Submit(verb, name string) *Decision {
	g.mu.Lock()
	defer g.mu.Unlock()
	expired := func(_ access, d *Decision) bool { return !d.expiry.IsZero() && time.Now().After(d.expiry) }
	a := access{verb, name}
	if d := g.decisions[a]; d != nil && !expired(a, d) {
		return d
	}
	if len(g.decisions) >= maxDecisions {
		maps.DeleteFunc(g.decisions, expired)
	}
	d := &Decision{gate: g, done: make(chan struct{})}
	if len(g.decisions) >= maxDecisions {
		d.err = ErrTooManyPending
		close(d.done)
		return d
	}
	a.name = strings.Clone(name) // name may alias a large frame, and the application may retain it
	g.decisions[a] = d
	go g.decide(a, d)
	return d
}

// decide calls Authorize, through Caller.May, with no lock held, and completes d.
func (g *Gate) decide(a access, d *Decision) {
	var err error
	select {
	case g.sem <- struct{}{}:
		err = g.caller.May(g.ctx, a.verb, a.name)
		<-g.sem
	case <-g.ctx.Done():
		err = context.Cause(g.ctx)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if d.err = err; d.late {
		d.expiry = time.Now().Add(lateDecisionTTL)
	} else {
		delete(g.decisions, a)
	}
	close(d.done)
}

// WaitBriefly waits for the decisions for at most maxDecisionWait.
func WaitBriefly(ctx context.Context, decisions []*Decision) {
	if len(decisions) == 0 {
		return
	}
	waitCtx, cancel := context.WithTimeout(ctx, maxDecisionWait)
	defer cancel()
	for _, d := range decisions {
		select {
		case <-d.done:
		case <-waitCtx.Done():
			return
		}
	}
}

// Poll returns the combined result of the decisions without blocking. err is the first denial. decided is false if a
// decision is still pending and none is a denial. Pending decisions are marked late, so that their results are cached.
func Poll(decisions []*Decision) (decided bool, err error) {
	decided = true
	for _, d := range decisions {
		d.gate.mu.Lock()
		select {
		case <-d.done:
			err = cmp.Or(err, d.err)
		default:
			decided, d.late = false, true
		}
		d.gate.mu.Unlock()
	}
	return decided || err != nil, err
}

// Wait waits for the decisions, and returns the first denial or ctx's error.
func Wait(ctx context.Context, decisions []*Decision) error {
	for _, d := range decisions {
		select {
		case <-d.done:
			if d.err != nil {
				return d.err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
