// Package admission keeps the acquires of a client out of an overloaded cluster until it can take them, and keeps those that
// wait in their arrival order.
//
// A client can have a batch in flight to each slot of the fast tier and to the strict tier. With a thousand clients that
// makes queues of seconds, in which every call costs more and renewals come too late. So those of these lanes that are congested
// take turns. Calls that wait cost the cluster nothing, and share a batch. The argument is in docs/design/clients.md.
package admission

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A Gate admits the acquires of one node.
type Gate struct {
	env   *proc.Env
	lanes []lane

	fast, strict congestion

	mu       sync.Mutex    // nothing is taken with it held
	occupied time.Duration // since when one turn has followed the other
	current  *turn
	waiting  []*turn // at most one for each lane
	order    order
}

// A turn lets the calls of one lane send. It ends when a batch of theirs is applied, even if they then wait in a lock's queue.
type turn struct {
	lane    *lane
	tickets int           // that have not been released
	open    chan struct{} // closed when it begins
	began   time.Duration
	limit   *clock.Timer // ends it if the replica does not answer
}

// New returns a gate with a lane for each of so many slots, and after them one for the strict tier.
func New(e *proc.Env, slots int) *Gate {
	g := &Gate{env: e, lanes: make([]lane, slots+1)}
	for i := range slots {
		g.lanes[i].tier = &g.fast
	}
	g.lanes[slots].tier = &g.strict
	return g
}

// Observe records the round trip of a batch that was just applied.
func (g *Gate) Observe(lane int, took time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l, now := &g.lanes[lane], g.env.Age()
	l.observe(now, took, g.env.ElectionTimeout)
	if !l.congested() {
		g.openLocked()
	} else if t := g.current; t != nil && t.lane == l && now-took >= t.began {
		g.nextLocked()
	}
}

// IsOpen reports whether an acquire needs no ticket: its lane is not congested, and no call waits that it could overtake.
func (g *Gate) IsOpen(lane int) bool {
	return !g.lanes[lane].congested() && g.order.length.Load() == 0
}

// RoundTrip returns the longest round trip that is expected in a congested lane, or 0 if there is none.
func (g *Gate) RoundTrip() (longest time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := range g.lanes {
		if l := &g.lanes[i]; l.congested() && !l.tier.stale(g.env.Age(), g.env.ElectionTimeout) {
			longest = max(longest, l.trip())
		}
	}
	return longest
}

// Enter gives an acquire its ticket, and does not wait. The error matches ErrBusy if the answer could not come by the deadline,
// which is zero for none.
func (g *Gate) Enter(lane int, name string, deadline time.Time) (*Ticket, error) {
	t := &Ticket{gate: g, name: name}
	g.mu.Lock()
	defer g.mu.Unlock()
	l := &g.lanes[lane]
	if l.congested() && l.tier.stale(g.env.Age(), g.env.ElectionTimeout) {
		l.tier.reset()
		g.openLocked()
	}
	if l.congested() {
		if err := g.refuseLocked(l, deadline); err != nil {
			return nil, err
		}
		t.turn = g.joinLocked(l)
	}
	g.order.push(t)
	return t, nil
}

// placeLocked returns the index of a lane's turn in waiting, or that which it would get.
func (g *Gate) placeLocked(l *lane) int {
	if i := slices.IndexFunc(g.waiting, func(t *turn) bool { return t.lane == l }); i >= 0 {
		return i
	}
	return len(g.waiting)
}

// refuseLocked needs fresh evidence, since slow batches may have met an election or a failover that is over.
func (g *Gate) refuseLocked(l *lane, deadline time.Time) error {
	now, election := g.env.Age(), g.env.ElectionTimeout
	if g.current == nil || deadline.IsZero() || !l.tier.lasts(election) || now-g.occupied < election/congestedPart {
		return nil
	}
	need := max(g.current.lane.expected(election)-(now-g.current.began), 0) + l.trip()
	for _, t := range g.waiting[:g.placeLocked(l)] {
		need += t.lane.expected(election)
	}
	if left := time.Until(deadline); need > left {
		return fmt.Errorf("%w: the cluster is overloaded: an answer would take %v, and ctx has %v left",
			errs.ErrBusy, need.Round(time.Millisecond), max(left, 0).Round(time.Millisecond))
	}
	return nil
}

func (g *Gate) joinLocked(l *lane) *turn {
	place := g.placeLocked(l)
	if place == len(g.waiting) {
		g.waiting = append(g.waiting, &turn{lane: l, open: make(chan struct{})})
	}
	t := g.waiting[place]
	if t.tickets++; g.current == nil {
		g.occupied = g.env.Age()
		g.nextLocked()
	}
	return t
}

// openLocked lets the calls of all lanes go that are not congested.
func (g *Gate) openLocked() {
	g.waiting = slices.DeleteFunc(g.waiting, func(t *turn) bool {
		if t.lane.congested() {
			return false
		}
		close(t.open)
		return true
	})
	if g.current != nil && !g.current.lane.congested() {
		g.nextLocked()
	}
}

// nextLocked ends the current turn, and begins the next one that anybody waits for.
func (g *Gate) nextLocked() {
	if g.current != nil {
		g.current.limit.Stop()
	}
	g.current = nil
	for g.current == nil && len(g.waiting) > 0 {
		if t := g.waiting[0]; t.tickets > 0 {
			g.current, t.began = t, g.env.Age()
			t.limit = g.env.Clock.AfterFunc(min(3*t.lane.trip(), 2*g.env.ElectionTimeout), func() { g.expire(t) })
			close(t.open)
		}
		g.waiting = slices.Delete(g.waiting, 0, 1)
	}
}

func (g *Gate) expire(t *turn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == t {
		g.nextLocked()
	}
}
