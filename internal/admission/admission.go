// Package admission keeps the acquires of a client out of an overloaded cluster until it can take them.
//
// A client can have a batch in flight to each slot of the fast tier and to the strict tier. With a thousand clients that
// makes queues of seconds, in which every call costs more and renewals come too late. So while round trips are congested, these
// lanes take turns. Calls that wait cost the cluster nothing, and share a batch. The argument is in docs/design/clients.md.
package admission

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/errs"
	"github.com/quorumlock/quorumlock/internal/proc"
)

// congestedPart is the part of an election timeout by which round trips must exceed the fastest.
const congestedPart = 20

// staleElections is after how many election timeouts without a round trip the last ones say nothing: there was an outage, or a
// pause of the program.
const staleElections = 4

// A Gate admits the acquires of one client. A nil Gate admits all.
type Gate struct {
	env       *proc.Env
	congested atomic.Bool

	mu       sync.Mutex    // nothing is taken with it held
	fastest  time.Duration // of recent round trips
	last     time.Duration // the latest one
	trip     time.Duration // what the next one is expected to take
	observed time.Duration // when, as Env.Age counts
	occupied time.Duration // since when one turn has followed the other
	current  *Turn
	waiting  []*Turn // at most one for each lane
}

// A Turn is that of the calls of one lane.
type Turn struct {
	gate    *Gate
	lane    int
	callers int           // that wait for it
	open    chan struct{} // closed when it begins
	began   time.Duration
	limit   *clock.Timer // ends it, since its calls may wait in a lock's queue, or for a replica that is gone
}

// New returns the gate of a client.
func New(e *proc.Env) *Gate { return &Gate{env: e} }

// Observe notes how long a batch took, in any lane.
func (g *Gate) Observe(took time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.fastest += g.fastest / 1024; g.observed == 0 || took < g.fastest {
		g.fastest = took
	}
	threshold, congested := g.env.ElectionTimeout/congestedPart, g.congested.Load()
	if congested { // lanes differ widely, and one quick answer must not let all of them go
		g.trip += (min(took, 2*g.trip) - g.trip) / 4
		threshold /= 2
	} else {
		g.trip = min(took, g.last) // one alone may have met an election
	}
	g.last, g.observed = took, g.env.Age()
	g.setLocked(g.trip-g.fastest >= threshold)
}

func (g *Gate) setLocked(congested bool) {
	if congested == g.congested.Load() {
		return
	}
	g.congested.Store(congested)
	for !congested && g.current != nil {
		g.nextLocked()
	}
}

// Congested reports whether acquires have to enter.
func (g *Gate) Congested() bool { return g != nil && g.congested.Load() }

func (g *Gate) staleLocked(now time.Duration) bool {
	return now-g.observed > staleElections*g.env.ElectionTimeout
}

// RoundTrip returns how long an answer is expected to take while round trips are congested, and otherwise 0.
func (g *Gate) RoundTrip() time.Duration {
	if !g.Congested() {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.staleLocked(g.env.Age()) {
		return 0
	}
	return g.trip
}

// Enter returns when an acquire may be sent in a lane. The caller ends the turn, which may be nil, when it has its answer.
// The error matches ErrBusy if the answer could not come by the deadline of ctx. Otherwise it is that of ctx.
func (g *Gate) Enter(ctx context.Context, lane int) (*Turn, error) {
	deadline, bounded := ctx.Deadline() // the program's code, so before the lock
	t, err := g.join(lane, time.Until(deadline), bounded)
	if t == nil {
		return nil, err
	}
	select {
	case <-t.open:
	case <-g.env.Ctx.Done(): // the acquire says why
	case <-ctx.Done():
		g.mu.Lock()
		if t.callers--; t.callers == 0 && g.current == t {
			g.nextLocked()
		}
		g.mu.Unlock()
		return nil, ctx.Err()
	}
	return t, nil
}

func (g *Gate) join(lane int, left time.Duration, bounded bool) (*Turn, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, election := g.env.Age(), g.env.ElectionTimeout
	if g.staleLocked(now) {
		g.last = 0
		g.setLocked(false)
	}
	if !g.congested.Load() {
		return nil, nil
	}
	place := slices.IndexFunc(g.waiting, func(t *Turn) bool { return t.lane == lane })
	if place < 0 {
		place = len(g.waiting)
	}
	if g.current != nil && bounded {
		// The evidence must be fresh: slow batches may have met an election or a failover that is over.
		trip := g.trip
		if g.last-g.fastest < election/congestedPart {
			trip = g.last
		}
		need := max(trip-(now-g.current.began), 0) + time.Duration(place+1)*trip
		if need > left && trip > g.fastest+election/congestedPart && now-g.occupied >= election/congestedPart {
			return nil, fmt.Errorf("%w: the cluster is overloaded: an answer would take %v, and ctx has %v left",
				errs.ErrBusy, need.Round(time.Millisecond), max(left, 0).Round(time.Millisecond))
		}
	}
	if place == len(g.waiting) {
		g.waiting = append(g.waiting, &Turn{gate: g, lane: lane, open: make(chan struct{})})
	}
	t := g.waiting[place]
	if t.callers++; g.current == nil {
		g.occupied = now
		g.nextLocked()
	}
	return t, nil
}

// nextLocked ends the present turn, and begins the next one that anybody waits for.
func (g *Gate) nextLocked() {
	if g.current != nil {
		g.current.limit.Stop()
	}
	g.current = nil
	for g.current == nil && len(g.waiting) > 0 {
		if t := g.waiting[0]; t.callers > 0 {
			g.current, t.began = t, g.env.Age()
			t.limit = g.env.Clock.AfterFunc(min(3*g.trip, 2*g.env.ElectionTimeout), t.End)
			close(t.open)
		}
		g.waiting = slices.Delete(g.waiting, 0, 1)
	}
}

// End lets the next lane go. Only the first call counts.
func (t *Turn) End() {
	if t == nil {
		return
	}
	g := t.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == t {
		g.nextLocked()
	}
}
