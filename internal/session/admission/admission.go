// Package admission implements client-side admission control. It holds back a client's acquires while the cluster is
// overloaded, and keeps the waiting acquires in arrival order.
//
// A client has one lane for each slot (partition) of the in-memory fast tier and one for the Raft-replicated strict
// tier, and each lane can have a batch of commands in flight. With a thousand clients this builds queues of several
// seconds, which make every call more expensive and delay session renewals. Congested lanes therefore take turns, so
// that only one of them sends at a time. Waiting calls cost the cluster nothing, and later share a batch. See
// docs/design/clients.md.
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

// A Gate decides when the acquires of one client may be sent. An acquire that may have to wait gets a Ticket from
// Enter, and releases the ticket when it returns.
type Gate struct {
	env   *proc.Env
	lanes []lane

	fast, strict congestion

	mu           sync.Mutex    // guards the lanes and the fields below; no other lock is acquired under it
	busySince    time.Duration // start of the current unbroken run of turns, by env.Uptime
	current      *turn         // the active turn, or nil
	waiting      []*turn       // FIFO queue, with at most one turn per lane
	ticketQueues ticketQueues  // the tickets of the calls that have not passed the gate yet
}

// A turn is the period in which one congested lane may send. It ends when a batch of that lane is applied, even if the
// calls then wait in a lock's queue.
type turn struct {
	lane    *lane
	tickets int           // number of calls in this turn that have not returned yet
	ready   chan struct{} // closed when the calls may proceed
	start   time.Duration
	timeout *clock.Timer // ends the turn if the replica does not respond
}

// New returns a gate with lanes 0 to slots-1 for the slots of the fast tier, followed by one lane for the strict tier.
func New(e *proc.Env, slots int) *Gate {
	g := &Gate{env: e, lanes: make([]lane, slots+1)}
	for i := range slots {
		g.lanes[i].congestion = &g.fast
	}
	g.lanes[slots].congestion = &g.strict
	return g
}

// Observe records the round-trip time of a batch that was just applied. If the batch was sent during the lane's current
// turn, that turn ends.
func (g *Gate) Observe(lane int, rtt time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l, now := &g.lanes[lane], g.env.Uptime()
	l.observe(now, rtt, g.env.ElectionTimeout)
	if !l.congested() {
		g.unblockUncongestedLocked()
	} else if t := g.current; t != nil && t.lane == l && now-rtt >= t.start {
		g.advanceLocked()
	}
}

// IsOpen reports whether an acquire may proceed without a ticket: its lane is not congested, and it cannot overtake a
// waiting call.
func (g *Gate) IsOpen(lane int) bool {
	return !g.lanes[lane].congested() && g.ticketQueues.length.Load() == 0
}

// RoundTrip returns the longest average round-trip time of any congested lane, or 0 if no lane is congested.
func (g *Gate) RoundTrip() (longest time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := range g.lanes {
		if l := &g.lanes[i]; l.congested() && !l.congestion.stale(g.env.Uptime(), g.env.ElectionTimeout) {
			longest = max(longest, l.averageRTT())
		}
	}
	return longest
}

// Enter issues a ticket for an acquire, without blocking. It returns an error that matches ErrBusy if the response
// could not arrive by the deadline. A zero deadline means none.
func (g *Gate) Enter(lane int, lockName string, deadline time.Time) (*Ticket, error) {
	t := &Ticket{gate: g, lockName: lockName}
	g.mu.Lock()
	defer g.mu.Unlock()
	l := &g.lanes[lane]
	if l.congested() && l.congestion.stale(g.env.Uptime(), g.env.ElectionTimeout) {
		l.congestion.reset()
		g.unblockUncongestedLocked()
	}
	if l.congested() {
		if err := g.checkDeadlineLocked(l, deadline); err != nil {
			return nil, err
		}
		t.turn = g.joinTurnLocked(l)
	}
	g.ticketQueues.push(t)
	return t, nil
}

// queueIndexLocked returns the index of the lane's turn in g.waiting, or len(g.waiting) if the lane has none. The
// caller must hold g.mu.
func (g *Gate) queueIndexLocked(l *lane) int {
	if i := slices.IndexFunc(g.waiting, func(t *turn) bool { return t.lane == l }); i >= 0 {
		return i
	}
	return len(g.waiting)
}

// checkDeadlineLocked returns ErrBusy if the turns ahead of l and its own round trip would outlast the deadline. It
// rejects only while the congestion is not easing, because earlier batches may have been slowed by an election or a
// failover that has since completed. For the same reason, the gate must have been busy for at least the congestion
// threshold, a fixed fraction of the election timeout. The caller must hold g.mu.
func (g *Gate) checkDeadlineLocked(l *lane, deadline time.Time) error {
	now, electionTimeout := g.env.Uptime(), g.env.ElectionTimeout
	if g.current == nil || deadline.IsZero() || !l.congestion.notEasing(electionTimeout) || now-g.busySince < electionTimeout/congestionThresholdDivisor {
		return nil
	}
	// The rest of the current turn, this call's own round trip, and the turns in between. predictedRTT is averageRTT,
	// or less if the congestion of that lane is easing.
	need := max(g.current.lane.predictedRTT(electionTimeout)-(now-g.current.start), 0) + l.averageRTT()
	for _, t := range g.waiting[:g.queueIndexLocked(l)] {
		need += t.lane.predictedRTT(electionTimeout)
	}
	if left := time.Until(deadline); need > left {
		return fmt.Errorf("%w: the cluster is overloaded: an answer would take %v, and ctx has %v left",
			errs.ErrBusy, need.Round(time.Millisecond), max(left, 0).Round(time.Millisecond))
	}
	return nil
}

// joinTurnLocked adds a ticket to the lane's next turn, queuing a new turn if necessary. The caller must hold g.mu.
func (g *Gate) joinTurnLocked(l *lane) *turn {
	i := g.queueIndexLocked(l)
	if i == len(g.waiting) {
		g.waiting = append(g.waiting, &turn{lane: l, ready: make(chan struct{})})
	}
	t := g.waiting[i]
	if t.tickets++; g.current == nil {
		g.busySince = g.env.Uptime()
		g.advanceLocked()
	}
	return t
}

// unblockUncongestedLocked unblocks the calls of all lanes that are no longer congested. The caller must hold g.mu.
func (g *Gate) unblockUncongestedLocked() {
	g.waiting = slices.DeleteFunc(g.waiting, func(t *turn) bool {
		if t.lane.congested() {
			return false
		}
		close(t.ready)
		return true
	})
	if g.current != nil && !g.current.lane.congested() {
		g.advanceLocked()
	}
}

// advanceLocked ends the current turn and starts the next turn that still has tickets. The caller must hold g.mu.
func (g *Gate) advanceLocked() {
	if g.current != nil {
		g.current.timeout.Stop()
	}
	g.current = nil
	for g.current == nil && len(g.waiting) > 0 {
		if t := g.waiting[0]; t.tickets > 0 {
			g.current, t.start = t, g.env.Uptime()
			t.timeout = g.env.Clock.AfterFunc(min(3*t.lane.averageRTT(), 2*g.env.ElectionTimeout), func() { g.expireTurn(t) })
			close(t.ready)
		}
		g.waiting = slices.Delete(g.waiting, 0, 1)
	}
}

func (g *Gate) expireTurn(t *turn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == t {
		g.advanceLocked()
	}
}
