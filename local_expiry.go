package quorumlock

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// leaderLoop looks after the groups that this replica leads: it lets their monitors look, and
// proposes what is found. It is one loop, since an idle leader wakes for each look.
func (n *localState) leaderLoop() {
	next := checkEvery(n.ElectionTimeout, 0)
	for n.whileLeading(next) {
		next = checkEvery(n.ElectionTimeout, 0)
		for _, g := range n.leading() {
			due, again := g.findOverdue()
			next = min(next, again)
			if len(due.sessions)+len(due.times) > 0 || due.level > 0 {
				n.aside(&g.expiring, func() { g.expire(due) })
			}
			if f := n.hooks.onLead; f != nil {
				n.aside(&g.hooking, func() { f(g.index) })
			}
		}
	}
}

// aside calls f, unless the call before it still runs. Not in this goroutine: a monitor that does
// not look counts as stalled.
func (n *localState) aside(running *chan struct{}, f func()) {
	if *running != nil && !isClosed(*running) {
		return
	}
	done := make(chan struct{})
	*running = done
	n.loops.Go(func() {
		defer close(done)
		f()
	})
}

// whileLeading waits for d if this replica leads, and otherwise until it does; it
// reports whether the node goes on.
func (n *localState) whileLeading(d time.Duration) bool {
	if len(n.leading()) > 0 {
		return n.later(d)
	}
	select {
	case <-n.led:
	case <-n.ctx.Done():
	}
	return n.ctx.Err() == nil
}

// An overdue is what the leader finds to be over.
type overdue struct {
	sessions []sessions.Expiry
	times    []lockfsm.TimeID
	level    byte // of a slot: the feature level to which the cluster has risen, or 0
}

// findOverdue asks the monitor, and tells how soon it is to look again.
func (g *localGroup) findOverdue() (due overdue, next time.Duration) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		now := g.n.clk.Now()
		due.sessions = g.monitor.Look(now, state.Registry())
		due.sessions = slices.DeleteFunc(due.sessions, func(e sessions.Expiry) bool { return state.Reprieved(e.Replica) })
		due.times = g.timers.due(now, maxBatchCommands)
		next = checkEvery(g.n.ElectionTimeout, state.Registry().ShortestTTL())
	})
	if f := g.n.hooks.amend; f != nil {
		due = f(g, due)
	}
	return due, next
}

// postpone has a time that still runs end after d.
func (g *localGroup) postpone(id lockfsm.TimeID, d time.Duration) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.timers.postpone(id, g.n.clk.Now().Add(d))
}

// checkEvery is how often the monitor looks if this is the shortest ttl of all sessions,
// 0 for none: each fortieth of its lease, since by so much a lease may be overrun. An
// idle leader wakes for it, so it looks no more often than the shortest ttl that is
// allowed asks for. Nor does it look so seldom that a late look is taken for a stall.
func checkEvery(election, ttl time.Duration) time.Duration {
	if ttl == 0 {
		return election / 5
	}
	return min(max(sessions.Lease(ttl)/40, election/10), election/5)
}

// expire proposes, once, to end what was found. Each command holds only if the
// renewal it was judged by is still the last, or the time still runs, when it is
// applied, so it does no harm when it comes late, or from a leader that is one no
// more.
func (g *localGroup) expire(due overdue) {
	var e wire.Entry
	for _, j := range due.sessions[:min(len(due.sessions), maxBatchCommands)] {
		if g.hasSessions(j.Replica, j.Epoch) { // a client that has shut down is only forgotten
			g.n.log.Info("session lease expired", "replica", j.Replica, "epoch", j.Epoch, "ttl", j.TTL)
		}
		e.Commands = append(e.Commands, wire.Command{
			Op: wire.Expire, Replica: j.Replica, Epoch: j.Epoch, Renewal: j.Renewal,
			TTL: uint64(j.TTL / time.Millisecond),
		})
	}
	for _, id := range due.times {
		e.Commands = append(e.Commands, wire.Command{
			Op: wire.Due, Hold: id.Hold, More: &wire.More{Who: id.Who, What: uint8(id.What)},
		})
	}
	g.proposeOnce(max(due.level, 1), e)
}
