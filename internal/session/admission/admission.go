// Package admission implements client-side admission control. It holds back a client's acquires while the cluster is
// overloaded, and keeps the waiting acquires in arrival order.
//
// A client has one lane for each slot (partition) of the in-memory fast tier and one for the Raft-replicated strict
// tier, and each lane can have a batch of commands in flight. With a thousand clients this builds queues of several
// seconds, which make every call more expensive and delay session renewals. Congested lanes therefore take turns, so
// that only one of them sends at a time. Waiting calls cost the cluster nothing, and later share a batch. See
// docs/design/clients.md.
//
// A [Gate] has those turns. A [Policy] decides from the renewals whether the client sends new work at all.
package admission

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A Gate decides when the acquires of one client may be sent. An acquire that may have to wait gets a Ticket from
// NewTicket, and releases the ticket when it returns.
type Gate struct {
	env   *proc.Env
	lanes []lane

	fast, strict    congestion
	longestQueueing atomic.Int64 // see TakeLongestQueueing

	mu            sync.Mutex    // guards the lanes and the fields below; no other lock is acquired under it
	turnOverhead  time.Duration // moving average of the time from the start of a turn until its batch is sent
	lastTurnStart time.Duration // when the active or the last turn began, by env.Uptime
	cautiousUntil time.Duration // deadlineMargin applies until this uptime
	current       *turn         // the active turn, or nil
	unanswered    *lane         // the lane of the last turn until a batch of it is applied, even if its calls have given up
	waiting       []*turn       // FIFO queue, with at most one turn per lane
	ticketQueues  ticketQueues  // the tickets of the calls that have not passed the gate yet
}

// A turn is the period in which one congested lane may send. It ends when a batch of that lane is applied, even if the
// calls then wait in a lock's queue.
type turn struct {
	lane     *lane
	tickets  int           // number of calls in this turn that have not returned yet
	answered bool          // a batch of the turn was applied
	ready    chan struct{} // closed when the calls may proceed
	timeout  *clock.Timer  // ends the turn if the replica does not respond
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

// SetPath records the path of a lane's new link. Another path starts a new baseline, since a more distant replica
// would otherwise pass for an overload.
func (g *Gate) SetPath(lane int, p Path) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := &g.lanes[lane]; l.path != p {
		l.path, l.moved, l.movedAt = p, l.hasBaseline, g.env.Uptime()
	}
}

// A Sample describes a batch that was just applied.
type Sample struct {
	RTT      time.Duration
	Queueing time.Duration // the servers' queueing delay, if Reported
	Reported bool          // false for a server of an earlier release
}

// waitsPerBatch bounds how much of a round trip a queueing delay explains: a batch waits for a processor several times, also
// at replicas that report nothing to this client.
const waitsPerBatch = 8

// Observe records a sample. If its batch was sent during the lane's current turn, that turn ends.
func (g *Gate) Observe(lane int, s Sample) {
	// A failover, a stall or a longer path delays a batch too, but leaves no queue.
	rtt, maxExcess := s.RTT, s.RTT
	if s.Reported {
		if maxExcess = waitsPerBatch * s.Queueing; maxExcess < rtt && rtt >= g.env.ElectionTimeout/congestionThresholdDivisor {
			maxExcess += waitsPerBatch * g.env.Scheduling.QueueingDelay()
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	l, now := &g.lanes[lane], g.env.Uptime()
	l.observe(now, rtt, maxExcess, g.env.ElectionTimeout)
	if explained := int64(min(rtt, maxExcess)); s.Reported && explained > g.longestQueueing.Load() {
		g.longestQueueing.Store(explained)
	}
	if g.unanswered == l {
		g.unanswered = nil
	}
	if !l.congested() {
		g.unblockUncongestedLocked()
	} else if t := g.current; t != nil && t.lane == l && now-rtt >= g.lastTurnStart {
		t.answered = true
		g.turnOverhead += (now - rtt - g.lastTurnStart - g.turnOverhead) / 4
		g.advanceLocked()
	}
}

// IsOpen reports whether an acquire may proceed without a ticket: its lane is not congested, and it cannot overtake a
// waiting call.
func (g *Gate) IsOpen(lane int) bool {
	return !g.lanes[lane].congested() && g.ticketQueues.length.Load() == 0
}

// RoundTrip returns the longest average round-trip time of any slow lane, or 0 if no lane is slow.
func (g *Gate) RoundTrip() (longest time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.env.Uptime()
	for i := range g.lanes {
		longest = max(longest, g.lanes[i].congestedRTT(now, g.env.ElectionTimeout))
	}
	return longest
}

// RoundTripOf is like RoundTrip, for one lane. It is 0 until the congestion is confirmed, since the batches that waited
// for a failover are slow too.
func (g *Gate) RoundTripOf(lane int) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.lanes[lane].congestion.confirmed {
		return 0
	}
	return g.lanes[lane].congestedRTT(g.env.Uptime(), g.env.ElectionTimeout)
}

// ForceTurns sets whether the slots take turns even while their round trips are normal.
func (g *Gate) ForceTurns(forced bool) {
	if g.fast.forced.Swap(forced) && !forced {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.unblockUncongestedLocked()
	}
}

// HasQueued reports whether queueing has noticeably delayed a batch since the last call of TakeLongestQueueing. Unlike the
// congestion of a lane, it takes only one sample, and lasts while no sample arrives. It takes no lock.
func (g *Gate) HasQueued() bool {
	return time.Duration(g.longestQueueing.Load()) >= g.env.ElectionTimeout/congestionThresholdDivisor
}

// TakeLongestQueueing returns the longest delay of a batch that queueing explains, among those since the last call.
func (g *Gate) TakeLongestQueueing() time.Duration { return time.Duration(g.longestQueueing.Swap(0)) }

// NewTicket records the arrival of an acquire, without blocking.
func (g *Gate) NewTicket(lockName string) *Ticket {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := &Ticket{gate: g, lockName: lockName}
	g.ticketQueues.push(t)
	return t
}

// Enter gives the acquire a place in its lane's next turn, if the lane is congested. It does not block. It returns an error
// that matches ErrBusy if the response could not arrive by the deadline. A zero deadline means none.
func (t *Ticket) Enter(lane int, deadline time.Time) error {
	g := t.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	l := &g.lanes[lane]
	if l.congested() && l.congestion.stale(g.env.Uptime(), g.env.ElectionTimeout) {
		l.congestion.reset()
		g.unblockUncongestedLocked()
	}
	if l.congested() {
		if err := g.checkDeadlineLocked(l, deadline); err != nil {
			return err
		}
		t.turn = g.joinTurnLocked(l)
	}
	if t.turn != g.current {
		t.deadline = deadline
	}
	return nil
}

// queueIndexLocked returns the index of the lane's turn in g.waiting, or len(g.waiting) if the lane has none. The
// caller must hold g.mu.
func (g *Gate) queueIndexLocked(l *lane) int {
	if i := slices.IndexFunc(g.waiting, func(t *turn) bool { return t.lane == l }); i >= 0 {
		return i
	}
	return len(g.waiting)
}

// checkDeadlineLocked returns ErrBusy if the turns ahead of l and its own would take too long for the deadline. A call that
// finds nothing in flight passes regardless, and so measures whether the overload has ended. The caller must hold g.mu.
func (g *Gate) checkDeadlineLocked(l *lane, deadline time.Time) error {
	electionTimeout, sinceTurn := g.env.ElectionTimeout, g.env.Uptime()-g.lastTurnStart
	var turnAge, need time.Duration
	if g.current != nil { // predictedRTT is averageRTT, or less if the congestion of that lane is easing
		turnAge, need = sinceTurn, max(g.turnOverhead+g.current.lane.predictedRTT(electionTimeout)-sinceTurn, 0)
	} else if g.unanswered == nil || sinceTurn >= l.averageRTT() {
		return nil
	}
	if deadline.IsZero() || !l.congestion.persists(turnAge, electionTimeout) {
		return nil
	}
	need += g.turnOverhead + l.predictedRTT(electionTimeout)
	ahead := g.waiting[:g.queueIndexLocked(l)]
	for _, t := range ahead {
		need += g.turnOverhead + t.lane.predictedRTT(electionTimeout)
	}
	margin := time.Duration(1)
	if len(ahead) > 0 && g.env.Uptime() < g.cautiousUntil {
		margin = deadlineMargin
	}
	if left := time.Until(deadline); margin*need > left {
		return &overloadError{need, left}
	}
	return nil
}

// recheckDeadline returns ErrBusy if a call has waited so long for its turn that the response would be late.
func (g *Gate) recheckDeadline(l *lane, deadline time.Time) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	need, left := l.predictedRTT(g.env.ElectionTimeout), time.Until(deadline)
	if l.congested() && l.congestion.confirmed && need > left {
		g.recordMissLocked()
		return &overloadError{need, left}
	}
	return nil
}

// Once a call has waited for its turn in vain, calls must have deadlineMargin times their expected duration left, for
// marginElectionTimeouts. Without a margin the queue of an overload grows until most calls just miss their deadlines, each
// at the cost of a grant and a cancel. With a permanent one, a path that has merely become slower would reject calls that
// could all succeed. The next turn needs none: left empty, it would go to a single call, at nearly the cost of a full batch.
const deadlineMargin, marginElectionTimeouts = 3, 10

// recordMissLocked records that a call was admitted and missed its deadline. The caller must hold g.mu.
func (g *Gate) recordMissLocked() {
	g.cautiousUntil = g.env.Uptime() + marginElectionTimeouts*g.env.ElectionTimeout
}

// Busy returns the ErrBusy of a call that would take about need, and has only left until its deadline.
func Busy(need, left time.Duration) error { return &overloadError{need, left} }

// An overloadError is the ErrBusy of a rejected call. It is formatted only on demand, since most calls of an overload end so.
type overloadError struct{ need, left time.Duration }

func (e *overloadError) Error() string {
	text := fmt.Sprintf("%v: this process or the cluster is overloaded: an answer would take about %v, and ctx has only %v left",
		errs.ErrBusy, e.need.Round(time.Millisecond), max(e.left, 0).Round(time.Millisecond))
	if e.need <= e.left {
		text += fmt.Sprintf("; since calls have missed their deadlines, it must have %d times as much as needed", deadlineMargin)
	}
	return text
}

func (*overloadError) Unwrap() error { return errs.ErrBusy }

// joinTurnLocked adds a ticket to the lane's next turn, queuing a new turn if necessary. The caller must hold g.mu.
func (g *Gate) joinTurnLocked(l *lane) *turn {
	i := g.queueIndexLocked(l)
	if i == len(g.waiting) {
		g.waiting = append(g.waiting, &turn{lane: l, ready: make(chan struct{})})
	}
	t := g.waiting[i]
	if t.tickets++; g.current == nil {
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
			g.current, g.unanswered, g.lastTurnStart = t, t.lane, g.env.Uptime()
			limit := 2 * g.env.ElectionTimeout
			timeout := min(3*t.lane.averageRTT(), limit) + min(g.env.Scheduling.Slack(waitsPerBatch), limit)
			t.timeout = g.env.Clock.AfterFunc(timeout, func() { g.expireTurn(t) })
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
