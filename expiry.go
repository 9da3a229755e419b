package quorumlock

import (
	"container/heap"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// ack notes that renewal k was applied and reports whether that is news.
func (p *heartbeat) ack(k uint64) bool {
	r := p.sent[k%uint64(len(p.sent))]
	if r.number != k || k <= p.acked {
		return false
	}
	p.acked, p.since = k, r.at
	close(p.news)
	p.news = make(chan struct{})
	return true
}

// renewLoop renews in each group when nothing else that was sent to it has done so for
// a while. Renewals stand outside the stream of batches: nothing delays them.
func (n *Node) renewLoop() {
	for {
		wait, due := n.nextRenewals()
		for _, g := range due {
			n.loops.Go(g.renew)
		}
		if wait < 0 { // no session: nothing to renew
			select {
			case <-n.wanted:
			case <-n.ctx.Done():
				return
			}
		} else if !n.later(wait, n.wanted) {
			return
		}
	}
}

// nextRenewals returns the groups in which a renewal is due, and how long it is until
// the next one is: negative for never.
func (n *Node) nextRenewals() (wait time.Duration, due []*group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	wait = -1
	for _, g := range n.groups {
		if g.renewing != nil {
			continue // it says when it is done
		}
		shortest := g.shortestTTLLocked()
		if shortest == 0 {
			continue
		}
		left := g.heartbeat.since + sessions.RenewEvery(shortest) - n.trust()
		if n.up != nil && n.up.relinked(g.heartbeat.since) {
			left = 0
		}
		switch {
		case left <= 0:
			g.renewing = g.heartbeat.news
			due = append(due, g)
		case wait < 0 || left < wait:
			wait = left
		}
	}
	return wait, due
}

// shortestTTLLocked is that of the sessions that this process has in the group, and of the process itself if it is
// a client, which is to stay known. n.mu is held.
func (g *group) shortestTTLLocked() (shortest time.Duration) {
	if g.n.up != nil {
		shortest = g.n.up.hello.TTL
	}
	for _, p := range g.sessions {
		if p.opened && p.state == sessionOpen && (shortest == 0 || p.ttl < shortest) {
			shortest = p.ttl
		}
	}
	if g.n.opts.chained && g.heartbeat.span > 0 {
		shortest = min(shortest, g.heartbeat.span*5/4) // as if the trust in a session were as long
	}
	return shortest
}

// trustLocked is for how long a session can be relied on from the last renewal. n.mu is held.
func (g *group) trustLocked(ttl time.Duration) time.Duration {
	if g.n.opts.chained {
		return min(sessions.Trust(ttl), g.heartbeat.span)
	}
	return sessions.Trust(ttl)
}

// relinked reports whether the link changed after a moment. A client renews with each link, since the next one may end soon
// too: while all replicas are restarted in turn, or there is no leader.
func (u *uplink) relinked(since time.Duration) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.since > since
}

// shortestTTL is that of the client and its sessions.
func (n *Node) shortestTTL() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	shortest := n.up.hello.TTL
	for _, g := range n.groups {
		shortest = min(shortest, g.shortestTTLLocked())
	}
	return shortest
}

// renew renews until the next acknowledgement.
func (g *group) renew() {
	_ = g.deliver(g.renewing, func() []byte {
		speaker, k := g.nextRenewal()
		return g.n.encode(wire.Entry{Replica: speaker.Replica, Epoch: speaker.Epoch, Renewal: k})
	})
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.renewing = nil
	nudge(g.n.wanted)
}

// leaderLoop looks after the groups that this replica leads: it lets their monitors look, and
// proposes what is found. It is one loop, since an idle leader wakes for each look.
func (n *Node) leaderLoop() {
	next := checkEvery(n.opts.ElectionTimeout, 0)
	for n.whileLeading(next) {
		next = checkEvery(n.opts.ElectionTimeout, 0)
		for _, g := range n.leading() {
			due, again := g.findOverdue()
			next = min(next, again)
			if len(due.sessions)+len(due.times) > 0 || due.level > 0 {
				n.aside(&g.expiring, func() { g.expire(due) })
			}
			n.aside(&g.pairing, g.pair) // it may wait for the disk
		}
	}
}

// aside calls f, unless the call before it still runs. Not in this goroutine: a monitor that does
// not look counts as stalled.
func (n *Node) aside(running *chan struct{}, f func()) {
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
func (n *Node) whileLeading(d time.Duration) bool {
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
func (g *group) findOverdue() (due overdue, next time.Duration) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		now := g.n.clk.Now()
		due.sessions = g.monitor.Look(now, state.Registry())
		due.sessions = slices.DeleteFunc(due.sessions, func(e sessions.Expiry) bool { return state.Reprieved(e.Replica) })
		due.times = g.timers.due(now, maxBatchCommands)
		next = checkEvery(g.n.opts.ElectionTimeout, state.Registry().ShortestTTL())
	})
	if slot := g.n.opts.slot; slot != nil {
		strict := slot.legacy.n.groupOf(slotName(slot.slot))
		due.times = slot.legacy.extendDelays(g, due.times)
		due.sessions = append(due.sessions, g.orphans(strict)...)
		if level := strict.level(); level > g.level() {
			due.level = level
		}
	}
	return due, next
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
func (g *group) expire(due overdue) {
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
	g.propose(g.termNow(), g.n.encodeOf(max(due.level, 1), e))
}

// begin notes that a time is over at a moment. Once noted it stays as it is.
func (a *timers) begin(id lockfsm.TimeID, at time.Time) {
	if a.at == nil {
		a.at = make(map[lockfsm.TimeID]*timer)
	}
	if a.at[id] == nil {
		x := &timer{id: id, at: at}
		a.at[id] = x
		heap.Push(&a.next, x)
	}
}

// postpone moves the end of a time that still runs.
func (a *timers) postpone(id lockfsm.TimeID, at time.Time) {
	if x := a.at[id]; x != nil {
		x.at = at
		heap.Fix(&a.next, x.place)
	}
}

// end forgets a time.
func (a *timers) end(id lockfsm.TimeID) {
	if x := a.at[id]; x != nil {
		heap.Remove(&a.next, x.place)
		delete(a.at, id)
	}
}

// keep makes the timers those of a state whose making was not seen: what runs there
// and was not noted begins now, which is late and never early.
func (a *timers) keep(running map[lockfsm.TimeID]time.Duration, now time.Time) {
	for id := range a.at {
		if _, ok := running[id]; !ok {
			a.end(id)
		}
	}
	for id, d := range running {
		a.begin(id, now.Add(d))
	}
}

// due returns what is over, at most so many. It stays noted until the log says that
// it ended.
func (a *timers) due(now time.Time, most int) (over []lockfsm.TimeID) {
	// A heap's children are no earlier than their parent.
	look := []int{0}
	for len(look) > 0 && len(over) < most {
		i := look[0]
		look = look[1:]
		if i < len(a.next) && !now.Before(a.next[i].at) {
			over = append(over, a.next[i].id)
			look = append(look, 2*i+1, 2*i+2)
		}
	}
	return over
}

func (a timerHeap) Len() int           { return len(a) }
func (a timerHeap) Less(i, j int) bool { return a[i].at.Before(a[j].at) }
func (a timerHeap) Swap(i, j int) {
	a[i], a[j] = a[j], a[i]
	a[i].place, a[j].place = i, j
}

func (a *timerHeap) Push(x any) {
	p := x.(*timer)
	p.place = len(*a)
	*a = append(*a, p)
}

func (a *timerHeap) Pop() any {
	old := *a
	x := old[len(old)-1]
	old[len(old)-1] = nil
	*a = old[:len(old)-1]
	return x
}

// hasSessions reports whether a process has open sessions.
func (g *group) hasSessions(replica, epoch uint64) (has bool) {
	g.fsm.view(func(state lockfsm.View) {
		p := state.Registry().Process(replica, epoch)
		has = p != nil && p.Len() > 0
	})
	return has
}

// nextRenewal makes a renewal that is about to be sent. The moment counts from before it
// is sent: however long it takes to be applied, the leader counts from later.
func (g *group) nextRenewal() (speaker sessions.ID, k uint64) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	return g.n.self, g.nextRenewalLocked()
}

func (g *group) nextRenewalLocked() (k uint64) {
	g.heartbeat.last++
	k = g.heartbeat.last
	g.heartbeat.sent[k%uint64(len(g.heartbeat.sent))] = renewal{k, g.n.trust()}
	return k
}
